"""Django's ORM with its defaults, on the driver that the first argument names."""

import sys

import django
import pymysql
from django.conf import settings
from django.db import close_old_connections, models, transaction
from serving import DATABASE, MYSQL_SETTINGS, serve

DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1"}}
DATABASES["default"].update(PORT=DATABASE["port"], USER="shop", NAME="postgres")
if sys.argv[1] == "django-pymysql":
    pymysql.install_as_MySQLdb()
    DATABASES["default"].update(
        ENGINE="django.db.backends.mysql", PORT=MYSQL_SETTINGS["port"], USER="root", NAME="shop"
    )
elif sys.argv[1] == "django-psycopg2":
    sys.modules["psycopg"] = None  # Django prefers it if both are installed.

# begin weak
DATABASES["default"]["OPTIONS"] = {}
# end weak

settings.configure(DATABASES=DATABASES)
django.setup()


class Order(models.Model):
    product = models.IntegerField()

    class Meta:
        app_label = "shop"
        db_table = "orders"


def place_orders():
    try:
        with transaction.atomic():  # calls: connect, SET, SELECT, COMMIT
            for product in (1, 2):
                Order.objects.create(product=product)  # calls: BEGIN, INSERT orders
    finally:
        close_old_connections()  # Django's own handler does this after each request.


serve(place_orders)
