// Runs a server with little memory.

/**
 * Returns the `wrapper` of a server that has `mib` MiB of memory. The limit counts the stacks of libraries' threads in
 * full, so it also makes those smaller. A sanitized server cannot start under it.
 */
export const withMemory = (mib: number) => ['prlimit', `--data=${mib * 2 ** 20}`, `--stack=${2 * 2 ** 20}`, '--core=0'];
