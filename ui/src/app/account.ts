// The name under which an account is shown: its e-mail address if sign-up or an identity provider has generated the id.

export interface Account {
  user_id: string;
  email?: string | null;
}

/** Tests for a UUID, `provider:subject` or `provider~hash`. */
export const isGenerated = (id: string) => /^[\da-f-]{36}$|[:~]/.test(id);

export const nameOfAccount = ({ user_id: id, email }: Account): string =>
  (isGenerated(id) && email?.includes('@') ? email : id);
