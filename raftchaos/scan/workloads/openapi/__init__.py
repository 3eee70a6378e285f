"""Makes flows from an OpenAPI document, by trying its operations without faults, one kind of record at a time.

The result is one ordinary sequence for each kind of record, which creates one, reads it, changes it, acts on it and
deletes it. Operations that need no record of the scan are single requests.

- `login` finds out how the credentials work.
- `steps` has the requests that have worked, and runs them twice, side by side.
- `attempts` revises the request for an operation until the service accepts it.
- `identifiers` finds the identifier of a new record, and tells it from those of other records.
- `resources` knows how to get a record for each variable and each reference.
- `grouping` sorts the operations by the kind of record that they concern.
- `flows` puts the operations in order, and says why it has left some out.
- `accounts` adds a flow in which a new account tries the operations that would change the user's own.
- `senders` sends the requests to the service or, in a dry run, makes up the responses to those that write.
- `service` loads the document and logs in, and `maker` gives a scan one flow after the other.

Each run, also in a trial, may change only the records that it has itself created:

- `ledger` sees each request, and withholds it unless `ownership` finds the evidence for that.
- `shared_trace` gives it the calls of the service, which `row_changes` sums up for one request.
- `overwrites` notices a creation that has changed an existing record all the same.
- `cascades` decides from the rows whether a deletion might take an existing record along, and so is withheld too.
- `leftovers` lists the records that a run has not deleted.

`row_audit` reads the rows before and after the scan, and so shows what has really changed.
"""
