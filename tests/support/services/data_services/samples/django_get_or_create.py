"""Django's `get_or_create` on a column that is not unique."""

from django.db import models
from django_shop import serve


# begin weak
class Member(models.Model):
    name = models.CharField(max_length=64)


def add_member(name):
    return Member.objects.get_or_create(name=name)  # calls: SELECT shop_member, INSERT shop_member, COMMIT


# end weak

serve(add_member)
