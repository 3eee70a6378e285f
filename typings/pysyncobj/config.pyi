class SyncObjConf:
    appendEntriesPeriod: float
    leaderFallbackTimeout: float
    def __init__(self, **settings: object) -> None: ...
