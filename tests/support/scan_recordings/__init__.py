"""The corpus of scan recordings, which `tests/unit/scan/recording` judges again with the present checks.

`judgments` lets the checks judge a recording, and `listing` turns the result into the text that is compared.
`screening` removes what must not be published, `corpus` stores the rest, and `plugin` connects it all to pytest.
"""
