// Components that several pages use.
import { KalamError } from '@kalamdb/client';
import { type ComponentProps, type ReactNode, useState } from 'react';

export const Field = ({ label, ...input }: { label: string } & ComponentProps<'input'>) => (
  <label>
    {label}
    <input required {...input} />
  </label>
);

/** Displays an error, if there is one. */
export function Alert({ error }: { error?: Error }) {
  let message = error?.message;
  if (error instanceof KalamError && error.code === 'QUOTA_EXCEEDED' && error.retryAfterMs) {
    const minutes = Math.ceil(error.retryAfterMs / 60_000);
    const wait = minutes < 60 ? `${minutes} min` : `${Math.ceil(minutes / 60)} h`;
    message = `You have reached your limit. Try again in ${wait}.`;
  }
  // A release no longer lists a request of this page. In development, the server's message is more useful.
  if (!import.meta.env.DEV && message?.includes('not an allowed statement')) {
    return (
      <p role="alert">
        This page is out of date.
        <button type="button" onClick={() => location.reload()}>
          Reload
        </button>
      </p>
    );
  }
  return message && <p role="alert">{message}</p>;
}

/** Tracks an operation. `run` never rejects, and sets `error` instead. */
export function useAction() {
  const [state, setState] = useState<{ busy?: boolean; result?: unknown; error?: Error }>({});
  function run(action: () => Promise<unknown>) {
    setState({ busy: true });
    action().then(
      (result) => setState({ result }),
      (error) => setState({ error }),
    );
  }
  return { ...state, run };
}

interface FormProps {
  button: string;
  /** Receives the fields by name. If the result is a string, it is displayed as a confirmation. */
  submit(fields: Record<string, string>): Promise<unknown>;
  className?: string;
  children?: ReactNode;
}

/** A form that is cleared after a success, and keeps its input after an error. */
export function Form({ button, submit, className, children }: FormProps) {
  const { run, busy, result, error } = useAction();
  async function send(form: HTMLFormElement) {
    const outcome = await submit(Object.fromEntries(new FormData(form)) as Record<string, string>);
    form.reset();
    return outcome;
  }
  return (
    <form
      className={className}
      onSubmit={(event) => {
        event.preventDefault();
        run(() => send(event.currentTarget));
      }}
    >
      {children}
      <button className="primary" disabled={busy}>
        {button}
      </button>
      <Alert error={error} />
      {typeof result === 'string' && <p role="status">{result}</p>}
    </form>
  );
}
