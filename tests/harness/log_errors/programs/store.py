"""Logs a chained exception with structlog."""

import sys

import structlog


def pay(order):
    return order["price"]


if sys.argv[1] == "json":
    structlog.configure([structlog.processors.dict_tracebacks, structlog.processors.JSONRenderer()])
try:
    try:
        pay({"item": 17})
    except KeyError as error:
        raise OSError("no payment") from error
except OSError:
    structlog.get_logger().exception("request failed")
