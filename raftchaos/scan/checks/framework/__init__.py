"""The parts from which all checks are built.

- `check` is the interface of a check, and `registry` finds the checks.
- `lasting_change` judges and words the deviations from a normal run that outlast a fault.
- `repetition_check` is the common part of those that send more than one request, and `repetition_wording` their text.
- `races` decides whether two requests have met. `race_weaknesses` names their damage, and `race_wording` describes it.
"""
