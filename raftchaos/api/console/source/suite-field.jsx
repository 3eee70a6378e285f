// Inputs, above all those of the suite editor, each with the problems that the cluster has found in its field.
import { useId, useState } from "preact/hooks";
import { ApiMessage } from "./components.jsx";
import { formatNames } from "./format.js";
import { asText } from "./suite-document.js";

const MAX_UNKNOWN_NAMES = 8;

/** The messages of some problems. */
export const FieldProblems = ({ problems, id }) =>
  problems.length > 0 && (
    <div class="error" id={id}>
      {problems.map(({ message, hint }, index) => (
        <p key={index}>
          <ApiMessage text={hint ? `${message}: ${hint}` : message} />
        </p>
      ))}
    </div>
  );

/** A control with its label and its problems. The child is a function that draws it with the given attributes. */
export function Setting({ label, problems = [], children: renderControl }) {
  const id = useId();
  const isInvalid = problems.length > 0;
  return (
    <div>
      <label>
        {label}
        {renderControl({ "aria-invalid": isInvalid, "aria-describedby": isInvalid ? id : undefined })}
      </label>
      <FieldProblems problems={problems} id={id} />
    </div>
  );
}

/** An input for a value of the document. It keeps what was typed, until something else changes that value. */
export function ValueInput({ value, onChange, parse = (text) => text, format = asText, ...attributes }) {
  const [typed, setTyped] = useState(null);
  const handleInput = ({ target }) => {
    const newValue = parse(target.value);
    setTyped({ text: target.value, value: newValue });
    onChange(newValue);
  };
  const text = typed && typed.value === value ? typed.text : format(value);
  return <input {...attributes} value={text} onInput={handleInput} />;
}

/** A warning about the names in these fields of the spec that stand for nothing. */
export function UnknownNames({ plan, fields }) {
  const entries = (plan?.unknownNames ?? []).filter(({ field }) => fields.includes(field));
  if (!entries.length) return null;
  // A likely misspelling must not be cut off the end of a long list.
  const names = entries
    .toSorted((a, b) => Boolean(b.suggestion) - Boolean(a.suggestion))
    .map(({ name, suggestion }) => (suggestion ? `${name} (did you mean ${suggestion}?)` : name));
  return (
    <p class="notice">
      <strong>Never seen running:</strong> {formatNames([...new Set(names)], MAX_UNKNOWN_NAMES)}. Check the spelling.
    </p>
  );
}
