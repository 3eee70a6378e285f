// A form that is generated from the JSON schema of a fault's parameters. Its value contains only what the user filled
// in.
import { useState } from "preact/hooks";
import { TextWithCode } from "./components.jsx";

/** Return a schema with references and nullability resolved, and with `kind` set to the type of input that it needs. */
function resolveField(schema, defs) {
  const { anyOf, $ref, ...keywords } = schema;
  if ($ref) return resolveField({ ...defs[$ref.split("/").at(-1)], ...keywords }, defs);
  if (anyOf) {
    const alternatives = anyOf.filter((alternative) => alternative.type !== "null");
    if (alternatives.length === 1) return resolveField({ ...alternatives[0], ...keywords }, defs);
    const listSchema = alternatives.find((alternative) => alternative.type === "array" && !alternative.items?.$ref);
    return { ...keywords, kind: listSchema ? "list" : "yaml" };
  }
  if (keywords.enum) return { ...keywords, kind: "choice" };
  if (keywords.properties) return { ...keywords, kind: "part" };
  return {
    ...keywords,
    kind: { boolean: "flag", number: "number", integer: "number", string: "text" }[keywords.type] ?? "yaml",
  };
}

/** The inputs for the properties of an object. `suggestions` maps the name of a field to values that it offers. */
export function Fields({ schema, defs = schema.$defs ?? {}, value, onChange, suggestions = {}, id = "field" }) {
  const required = schema.required ?? [];
  const fields = Object.entries(schema.properties).map(([name, property]) => [name, resolveField(property, defs)]);
  const setField = (name, newValue) => {
    const { [name]: _, ...others } = value;
    onChange(newValue === undefined ? others : { ...others, [name]: newValue });
  };
  const renderField = ([name, field]) => (
    <Field
      key={name}
      id={`${id}-${name}`}
      name={name}
      field={field}
      defs={defs}
      suggestions={suggestions}
      required={required.includes(name)}
      value={value[name]}
      onChange={(newValue) => setField(name, newValue)}
    />
  );
  const isAdvanced = ([name, field]) =>
    !required.includes(name) &&
    (field.kind === "part" || field.kind === "yaml" || (field.kind === "flag" && !field.default));
  return (
    <>
      {fields.filter((entry) => !isAdvanced(entry)).map(renderField)}
      {fields.some(isAdvanced) && (
        <details>
          <summary>More</summary>
          {fields.filter(isAdvanced).map(renderField)}
        </details>
      )}
    </>
  );
}

/** The input for one property. Clearing it calls `onChange` with undefined. */
function Field({ id, name, field, defs, suggestions, required, value, onChange }) {
  const description = field.description && (
    <span class="about" id={`${id}-about`}>
      <TextWithCode text={field.description} />
    </span>
  );
  if (field.kind === "part") {
    return (
      <fieldset>
        <legend>{name}</legend>
        {description}
        <Fields
          schema={value || required ? field : { ...field, required: [] }}
          defs={defs}
          suggestions={suggestions}
          id={id}
          value={value ?? {}}
          onChange={(newValue) => onChange(Object.keys(newValue).length ? newValue : undefined)}
        />
      </fieldset>
    );
  }
  const inputProps = { id, name, required, "aria-describedby": description ? `${id}-about` : undefined };
  const inputHandler = (parse) => (event) =>
    onChange(event.target.value.trim() ? parse(event.target.value) : undefined);
  return (
    <div class={`field ${field.kind}`}>
      <label for={id}>
        {name}
        {required && <span class="soft"> (required)</span>}
      </label>
      {field.kind === "flag" ? (
        <input
          {...inputProps}
          required={false}
          type="checkbox"
          checked={value ?? field.default}
          onChange={(event) => onChange(event.target.checked === field.default ? undefined : event.target.checked)}
        />
      ) : field.kind === "choice" ? (
        <select {...inputProps} value={value ?? ""} onChange={inputHandler(String)}>
          <option value="">{field.default ?? "–"}</option>
          {field.enum
            .filter((option) => option !== field.default)
            .map((option) => (
              <option key={option}>{option}</option>
            ))}
        </select>
      ) : field.kind === "number" ? (
        <NumberInput {...inputProps} limits={field} placeholder={field.default} value={value} onChange={onChange} />
      ) : (
        <>
          <TextInput
            {...inputProps}
            list={suggestions[name] && `${id}-names`}
            placeholder={
              field.default ??
              (field.kind === "list" ? "one, or several with commas" : field.kind === "yaml" ? "as YAML" : undefined)
            }
            value={valueToText(value)}
            onInput={inputHandler(field.kind === "list" ? parseList : field.kind === "yaml" ? asYaml : String)}
          />
          {suggestions[name] && (
            <datalist id={`${id}-names`}>
              {suggestions[name].map((suggestion) => (
                <option key={suggestion} value={suggestion} />
              ))}
            </datalist>
          )}
        </>
      )}
      {description}
    </div>
  );
}

/**
 * An input that keeps its own text, because an unfinished one such as "web, " or "0.0" would not survive parsing and formatting.
 */
function TextInput({ value, onInput, ...attributes }) {
  const [text, setText] = useState(value);
  const handleInput = (event) => {
    setText(event.target.value);
    onInput(event);
  };
  return <input {...attributes} type="text" value={text} onInput={handleInput} />;
}

/**
 * An input for a number within `limits`, which has keywords of a JSON schema. Unless its text is such a number, the
 * value is undefined and the form cannot be submitted.
 *
 * It is a text input, because one of the type "number" ignores some keys, and so turns 0,5 into 5.
 */
export function NumberInput({ limits, value, onChange, ...attributes }) {
  const [problem, setProblem] = useState("");
  const handleInput = ({ target }) => {
    const text = target.value.trim();
    const newProblem = text && numberProblem(text, limits);
    target.setCustomValidity(newProblem);
    setProblem(newProblem);
    onChange(text && !newProblem ? Number(text) : undefined);
  };
  return (
    <>
      <TextInput
        {...attributes}
        aria-invalid={Boolean(problem)}
        inputMode="decimal"
        value={String(value ?? "")}
        onInput={handleInput}
      />
      {problem && (
        <span class="error" role="alert">
          {problem}
        </span>
      )}
    </>
  );
}

/** Return what is wrong with the text of a number, or "". */
function numberProblem(text, { type, minimum, maximum }) {
  const number = /^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(text) ? Number(text) : NaN;
  if (!Number.isFinite(number)) return "Enter a number, such as 1500 or 0.5.";
  if (type === "integer" && !Number.isSafeInteger(number)) return "Enter a whole number.";
  if (number < minimum) return `Enter at least ${minimum}.`;
  return number > maximum ? `Enter at most ${maximum}.` : "";
}

const valueToText = (value) => value?.yaml ?? (Array.isArray(value) ? value.join(", ") : value) ?? "";
const asYaml = (text) => ({ yaml: text });

/** Parse comma-separated text into a list, or into a single value if there is only one. Integers become numbers. */
function parseList(text) {
  const items = text
    .split(",")
    .map((item) => item.trim())
    .filter(Boolean)
    .map((item) => (/^(0|[1-9]\d{0,8})$/.test(item) ? Number(item) : item));
  return items.length > 1 ? items : items[0];
}
