from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path


def index(request: HttpRequest) -> HttpResponse:
    with connection.cursor() as cursor:
        cursor.execute("SELECT count(*) FROM product")
        return HttpResponse(f"Products: {cursor.fetchone()[0]}\n")


urlpatterns = [path("", index), path("up", lambda request: HttpResponse())]
