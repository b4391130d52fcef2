import os

SECRET_KEY = os.environ["SECRET_KEY"]
# Ingress passes on only the service's own host names, which differ in each stage.
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["django.contrib.sessions", "shop"]
ROOT_URLCONF = "shop.urls"
# The host, user and password come from PGHOST, PGUSER and PGPASSWORD.
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
