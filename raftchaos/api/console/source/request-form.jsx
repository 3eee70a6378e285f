// A small form that sends one request, and shows a refusal at the field that it concerns.
import { useRef, useState } from "preact/hooks";
import { ActionButton, ActionForm } from "./components.jsx";
import { Setting } from "./suite-field.jsx";

/**
 * The form. Its child is the label of its button.
 *
 * - `fields` have a `name`, a `label`, optionally an `initial` text, and any attributes of an input.
 * - `perform` receives the texts by name. Once it has succeeded, the form is reset.
 * - `fieldOf` returns the name of the field that an ApiError concerns. An error of no field is shown in a dialog.
 */
export function RequestForm({ fields, perform, fieldOf, children }) {
  const initialValues = Object.fromEntries(fields.map(({ name, initial = "" }) => [name, initial]));
  const [values, setValues] = useState(initialValues);
  const [problems, setProblems] = useState({});
  const inputs = useRef({}).current;
  const submit = async () => {
    setProblems({});
    try {
      await perform(values);
      setValues(initialValues);
    } catch (problem) {
      const name = fieldOf(problem);
      if (!Object.hasOwn(inputs, name)) throw problem;
      setProblems({ [name]: [problem] });
      inputs[name].focus();
    }
  };
  return (
    <ActionForm class="inline fields">
      {fields.map(({ name, label, initial, ...attributes }) => (
        <Setting key={name} label={label} problems={problems[name]}>
          {(problemAttributes) => (
            <input
              {...attributes}
              {...problemAttributes}
              ref={(input) => void (inputs[name] = input)}
              name={name}
              value={values[name]}
              onInput={(event) => setValues({ ...values, [name]: event.target.value })}
            />
          )}
        </Setting>
      ))}
      <ActionButton class="primary" type="submit" perform={submit}>
        {children}
      </ActionButton>
    </ActionForm>
  );
}
