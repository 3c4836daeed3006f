"""Oscar's routes, behind a switch for an outage: the file `down` has the status that product pages then get."""

import re

from django.apps import apps
from django.conf import settings
from django.http import HttpResponse
from django.urls import include, path

urlpatterns = [path("i18n/", include("django.conf.urls.i18n")), path("", include(apps.get_app_config("oscar").urls[0]))]


def outage(get_response):
    def answer(request):
        switch = settings.ROOT / "down"
        if switch.exists() and re.fullmatch(r"/catalogue/[^/]+_\d*[05]/", request.path):
            return HttpResponse("<title>Error</title><h1>Database error</h1><p>Too many connections", status=int(switch.read_text()))
        return get_response(request)

    return answer
