"""The formats of reports, and the words that the reports of experiments and those of scans share.

Each kind of report says once what it contains, and `writers` turns that into the format that the user has chosen:

- `document` is the model of a report for people. `html` and `markdown` write it, and `markup` builds HTML and SVG.
- `junit` has the model and the writer for the test pages of CI servers.
- `json` writes a report's own data.

`formats` has the names of the formats and of their files. `text` formats numbers, durations and times, and `fixes` says
how to fix each kind of weakness of a service.
"""
