/**
 * Generates a random password of 20 letters and digits (115 bits), without characters that are easily confused. It
 * always contains a lowercase letter, an uppercase letter, a digit and a hyphen, to satisfy password rules.
 */
export function newPassword(): string {
  const alphabet = 'abcdefghjkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789';
  const random = crypto.getRandomValues(new Uint32Array(20));
  const text = Array.from(random, (n) => alphabet[n % alphabet.length])
    .join('')
    .replace(/(.{5})(?=.)/g, '$1-');
  return /[a-z]/.test(text) && /[A-Z]/.test(text) && /\d/.test(text) ? text : newPassword();
}
