"""Services in which each request makes its call in another way. A comment names the request on the line that makes it.

Any error becomes a 4xx status that no other request has, so that each request gets a finding of its own.
"""
