// The stored parts of a reply. They are parts of the AI SDK's UIMessage, with two more fields in a tool call.

export type Part = { type: 'step-start' } | { type: 'text'; text: string } | Call;

export interface Call {
  type: `tool-${string}`;
  /** The model chooses this id, so it is not a key. */
  toolCallId: string;
  state: 'input-available' | `approval-${'requested' | 'responded'}` | `output-${'available' | 'error' | 'denied'}`;
  input: unknown;
  output?: unknown;
  errorText?: string;
  /** The id is `REPLY/STEP`, and `requestReason` is the tool's preview. */
  approval?: { id: string; requestReason?: string; approved?: boolean };
  external?: boolean;
  readOnly?: boolean;
}

/** The worker's account. Undo finds the changes of tools by this name, so a Python backend must have the same one. */
export const BACKEND_USER = 'backend';

export const isCall = (part: Part): part is Call => part.type.startsWith('tool-');
export const isOpen = (call: Call) => !call.state.startsWith('output-');
export const nameOf = (call: Call) => call.type.slice('tool-'.length);

/** Returns true for an external call that was neither waiting nor denied. It can have an effect without a result. */
export const mayHaveRun = ({ external, state, approval }: Call) =>
  external === true && state !== 'approval-requested' && approval?.approved !== false;

/** Reads an integer that JavaScript would round as a string, so that the user approves the id that the tool receives. */
const keepDigits = (_key: string, value: unknown, { source = '' } = {}) =>
  /^-?\d{16,}$/.test(source) && source !== String(value) ? source : value;

/** Returns the parts of a reply, with the user's decision in the call that requested it. */
export function parseParts(json: string, approved: boolean | null): Part[] {
  return (JSON.parse(json, keepDigits) as Part[]).map((part) =>
    isCall(part) && part.state === 'approval-requested' && approved !== null
      ? { ...part, state: 'approval-responded', approval: { ...part.approval!, approved } }
      : part,
  );
}
