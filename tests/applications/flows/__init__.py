"""The flows with which real applications are scanned.

Each module is a program that takes the port of the service. It creates its own data, and exits with 1 as soon as a
response is not the expected one.
"""
