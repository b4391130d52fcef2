FROM python:3.15-slim
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY shop shop
ENV DJANGO_SETTINGS_MODULE=shop.settings PYTHONUNBUFFERED=1
USER 999
