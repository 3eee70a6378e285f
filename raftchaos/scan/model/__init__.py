"""The terms that all other parts of the scan use. Nothing here performs I/O.

- `trials` defines a trial of a request, and `cases` the unit of coverage, with the reasons for leaving one untested.
- `check_names` has the names by which other modules refer to a check.
- `procedures` names the ways to run a trial, and declares the traits of each.
- `profiles` attributes calls to requests, which gives the profile of each. `transactions` groups calls.
- `outcomes` has the ways in which a request ends, and `content` compares responses.
- `protocols` lists the properties of each protocol, and `names` reads the verb and the object in the name of a call.
- `harms` gives each kind of harm its severity, and `criticality` says how much a request needs a dependency.
- `trace` has the faults that the proxies get, and the calls that they report.
- `named_proxies` has the proxies whose addresses the user chooses.
- `roles` lists the purposes of tables and columns.
- `settings` has the time limits, and `request_patterns` the patterns by which a user names requests.
"""
