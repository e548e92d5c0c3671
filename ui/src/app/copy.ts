/**
 * Copies a string to the clipboard. Falls back to `execCommand` without HTTPS, where `navigator.clipboard` is missing.
 */
export async function copyText(text: string): Promise<void> {
  if (navigator.clipboard) {
    return navigator.clipboard.writeText(text);
  }
  const onCopy = (event: ClipboardEvent) => {
    event.clipboardData!.setData('text/plain', text);
    event.preventDefault();
    event.stopImmediatePropagation();
  };
  addEventListener('copy', onCopy, { capture: true, once: true });
  if (!document.execCommand('copy')) {
    removeEventListener('copy', onCopy, { capture: true });
    throw new Error('the browser denied access to the clipboard');
  }
}
