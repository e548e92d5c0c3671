// The dialog for changing the user's own password. The change ends all other sessions of the account.
import { signal } from '@preact/signals';
import { useState } from 'preact/hooks';
import { changePassword } from '../app/session.js';
import { Field } from '../parts/controls.js';
import { Form } from '../parts/Form.js';

const open = signal(false);
export const openPassword = () => (open.value = true);

function Change({ close }: { close: () => void }) {
  const [old, setOld] = useState('');
  const [next, setNext] = useState('');
  return (
    <Form
      title="Change password"
      send={() => changePassword(old, next)}
      close={close}
      ready={old !== '' && next !== ''}
    >
      <Field
        label="Current password"
        type="password"
        autocomplete="current-password"
        required
        value={old}
        set={setOld}
      />
      <Field
        label="New password"
        type="password"
        autocomplete="new-password"
        required
        value={next}
        set={setNext}
        hint="Your other sessions will be logged out"
      />
    </Form>
  );
}

export function Password() {
  return open.value ? <Change close={() => (open.value = false)} /> : null;
}
