"""A Flask service for gunicorn, which logs every secret that it has."""

import contextlib
import logging
import os

import psycopg2
import requests
from flask import Flask, request
from redis import Redis

assert os.environ.get("CUSTOMIZED"), "the project's own sitecustomize has run"

app = Flask(__name__)
cache = Redis(port=int(os.environ["REDIS_PORT"]), retry=None)
log = logging.getLogger(__name__)


@app.errorhandler(Exception)
def blame_client(error):
    given = f"{request.headers['X-Tenant']} {request.args['code']} {os.environ['DATABASE_URL']}"
    log.error("%s: %s SELECT 'plantedliteral'", type(error).__name__, given)
    return "", int(request.args["status"])


@app.get("/redis")
def with_redis():
    return str(cache.get("cart"))  # GET /redis


@app.get("/http")
def with_http():
    return requests.get(os.environ["PAYMENTS_URL"] + "/rates?key=plantedkey", timeout=5).text  # GET /http


@app.get("/sql")
def with_sql():
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection:
        connection.cursor().execute("SELECT name FROM users WHERE token = 'plantedliteral'")  # GET /sql
    return ""
