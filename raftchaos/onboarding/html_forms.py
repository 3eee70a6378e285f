"""Extraction of forms from HTML, as far as a login needs them."""

from dataclasses import dataclass, field
from html.parser import HTMLParser
from typing import Final, NamedTuple

_USER_INPUT_TYPES: Final = ("text", "email", "tel")


class Input(NamedTuple):
    """A named control of a form."""

    name: str
    type: str
    value: str
    is_checked: bool


@dataclass
class Form:
    """An HTML form."""

    action: str
    inputs: list[Input] = field(default_factory=list)

    @property
    def password_fields(self) -> list[str]:
        """The names of the inputs for passwords."""
        return [control.name for control in self.inputs if control.type == "password"]

    def fill_in(self, user: str, password: str) -> dict[str, str]:
        """Return the fields that a browser submits after the user has filled in this login form and pressed Enter."""
        (password_field,) = self.password_fields
        password_index = [control.name for control in self.inputs].index(password_field)
        user_fields = [control.name for control in self.inputs[:password_index] if control.type in _USER_INPUT_TYPES]
        default_button = next((control for control in self.inputs if control.type == "submit"), None)
        fields = {}
        for control in self.inputs:
            if control.type in ("checkbox", "radio"):
                is_submitted = control.is_checked
            else:
                is_submitted = control.type not in ("submit", "button", "reset") or control is default_button
            if control.name and is_submitted:
                fields[control.name] = control.value
        if user_fields:
            fields[user_fields[-1]] = user
        fields[password_field] = password
        return fields


class HtmlPage(HTMLParser):
    """The forms and hidden values of an HTML page."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.forms: list[Form] = []
        self.hidden_values: dict[str, str] = {}
        """The first value of each hidden `input` and each `meta` element, by name."""
        self._open_form: Form | None = None
        self.feed(text)

    @property
    def login_form(self) -> Form | None:
        """The first form that asks for exactly one password. Forms that set a password ask for it twice."""
        return next((form for form in self.forms if len(form.password_fields) == 1), None)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Record a form, a control or a `meta` element."""
        attributes = {name: value or "" for name, value in attrs}
        name = attributes.get("name", "")
        if tag == "form":
            self._open_form = Form(attributes.get("action", ""))
            self.forms.append(self._open_form)
        elif tag == "meta" and name:
            self.hidden_values.setdefault(name, attributes.get("content", ""))
        elif tag in ("input", "button") and "disabled" not in attributes:
            control_type = attributes.get("type", "text" if tag == "input" else "submit").lower()
            value = attributes.get("value", "on" if control_type in ("checkbox", "radio") else "")
            if control_type == "hidden" and name:
                self.hidden_values.setdefault(name, value)
            # A button without a name is recorded too, because it can be the form's default button.
            if self._open_form is not None and (name or control_type == "submit"):
                self._open_form.inputs.append(Input(name, control_type, value, "checked" in attributes))

    def handle_endtag(self, tag: str) -> None:
        """Close the open form."""
        if tag == "form":
            self._open_form = None
