// Chooses the display name of an account. If sign-up or an identity provider generated the user ID, the email address
// is shown instead.

export interface Account {
  user_id: string;
  email?: string | null;
}

/** Returns true if the user ID was generated: a UUID, `provider:subject` or `provider~hash`. */
export const isGenerated = (id: string) => /^[\da-f-]{36}$|[:~]/.test(id);

export const nameOfAccount = ({ user_id: id, email }: Account): string =>
  isGenerated(id) && email?.includes('@') ? email : id;
