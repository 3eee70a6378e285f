"""Reads time series from the CSV files that Grafana, spreadsheets and scripts write.

A notation is decided for a whole column or file, by what all of its cells allow. If two notations remain that give
different results, the file is refused with the cause, and with the option that decides.

- `cells` has the types that the other modules share.
- `table` finds the separator, the header and the rows of data. `sadf` does that for sysstat.
- `times` and `numbers` convert a column. `units` brings values such as `900 MiB` and `1.2 GiB` to one scale.
- `labels` finds the columns that tell series apart, and `bursts` the rows that are only moments apart.
- `series` is the entry point. It makes a series of each column of numbers, and refuses a mix of several in one.
"""
