"""Django's admin pages, and a list of all groups for the check."""

from django.contrib import admin
from django.contrib.auth.models import Group
from django.http import JsonResponse
from django.urls import path


def list_groups(request):
    return JsonResponse([*Group.objects.values_list("name", flat=True)], safe=False)


urlpatterns = [path("admin/", admin.site.urls), path("groups", admin.site.admin_view(list_groups))]
