// The prompts of a conversation form a tree. An edit has the same parent as the edited prompt, so both are versions.

interface Prompt {
  id: string;
  parent?: string | null;
}

/**
 * Returns the prompts of one branch, from its first prompt to a prompt without children. `prompts` must be in the order
 * of their inserts. The branch leads through `chosen` to its newest descendant, or to the newest prompt of all if
 * `chosen` does not exist.
 */
export function branchOf<T extends Prompt>(prompts: readonly T[], chosen?: string): T[] {
  // A parent precedes its children, so one pass finds all descendants, and the newest one has no children.
  const descendants = new Set([chosen]);
  let last = prompts.at(-1);
  for (const prompt of prompts) {
    if (prompt.id === chosen || (prompt.parent != null && descendants.has(prompt.parent))) {
      descendants.add(prompt.id);
      last = prompt;
    }
  }

  const branch: T[] = [];
  let wanted = last?.id;
  for (const prompt of prompts.toReversed()) {
    if (prompt.id === wanted) {
      branch.push(prompt);
      wanted = prompt.parent ?? undefined;
    }
  }
  return branch.reverse();
}

/** Returns the ids of the children of each prompt, oldest first. The key null has the prompts without a parent. */
export function childrenOf(prompts: readonly Prompt[]): Map<string | null, string[]> {
  const children = new Map<string | null, string[]>();
  for (const { id, parent = null } of prompts) {
    const siblings = children.get(parent) ?? [];
    siblings.push(id);
    children.set(parent, siblings);
  }
  return children;
}
