// The inputs of the suite editor, each with the problems that the cluster has found in its field.
import { useId, useState } from "preact/hooks";
import { ApiMessage, TextWithCode } from "./components.jsx";
import { asText } from "./suite-document.js";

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

/** A warning for each name in these fields of the spec that stands for nothing. */
export const UnknownNames = ({ plan, fields }) =>
  (plan?.unknownNames ?? [])
    .filter(({ field }) => fields.includes(field))
    .map(({ name, field, suggestion }) => (
      <p key={`${field} ${name}`} class="notice">
        Nothing named <strong>{name}</strong> has been seen.{" "}
        <TextWithCode text={suggestion ? `Did you mean \`${suggestion}\`?` : "Check its spelling."} />
      </p>
    ));
