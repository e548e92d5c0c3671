// `make check`: what can be told of the code without running it, in less than a minute. Each part prints one line; one
// that fails also prints the places, and what to do about them. The last line is "N passed, N failed".
//
//     tsx scripts/check.ts [PART...]
//
// Parts run side by side. The build in build/release must be up to date: calls and compiler options are taken from it.
import { execFileSync, spawn } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { cpus } from "node:os";
import { basename, dirname, join } from "node:path";

// Steps upward and circles that src/ still has: more fail. "0,0" makes the order of the folders strict.
const LAYERS_LEFT = "0,0";
const COLUMNS = 120;
const TIDY_FILES = 12;
const SHOWN = 40;

const git = (...args: string[]) =>
    execFileSync("git", args, { encoding: "utf8", stdio: "pipe" }).split("\n").filter(Boolean);
const tracked = git("ls-files", "--cached", "--others", "--exclude-standard").filter((f) => existsSync(f));
const these = (pattern: RegExp) => tracked.filter((f) => pattern.test(f));
const read = (file: string) => readFileSync(file, "utf8");

interface Result {
    said: string; // when all is well
    faults: string[];
}

// A line of a file that breaks a rule: `pattern` finds it, `unless` lets it pass.
interface Rule {
    files: RegExp;
    pattern: RegExp;
    unless?: RegExp;
    advice: string;
}
const source = /^src\/.*\.[ch]$/;
// Headers of third parties, each with the one folder that may include it.
const headers = {
    "rocksdb/c.h": "store", "duckdb.h": "duck", "pg_query.h": "sql", "h2o.h": "net", "curl/curl.h": "web",
    "histedit.h": "cli", "libstemmer.h": "text", "raft.h": "cluster", "stringprep.h": "auth",
};

// The Admin UI, from the ground up.
const rooms = ["app", "data", "parts", "frame", "pages"];

const banned: Rule[] = [
    {
        files: source,
        pattern: /\b(strcpy|strcat|v?sprintf|gets|strtok|alloca)\(/,
        advice: "it does not know the size of its buffer; take snprintf or struct kl_buf",
    },
    { files: source, pattern: /\bato(i|l|ll|f)\(/, advice: "it cannot say that a text is no number; take strtol" },
    { files: source, pattern: /\b(gmtime|localtime|asctime|ctime|rand)\(/, advice: "threads share what it returns" },
    {
        files: /^(tests|sdk\/test)\/(?!(unit|it)\/live).*\.([ch]|tsx?)$/,
        pattern: /\b(u?sleep\(|setTimeout\(\w+, )[\d_]+\)/,
        unless: /\/[/*]/,
        advice: "wait for a condition: eventually(), WAIT_FOR(); or say on this line why time has to pass",
    },
    ...rooms.slice(0, -1).map((room, i) => ({
        files: new RegExp(`^ui/src/${room}/`),
        pattern: new RegExp(`from '(\\.\\./)+(${rooms.slice(i + 1).join("|")})/`),
        unless: /^import type/,
        advice: `ui/src/${room}/ uses those below it only: ${rooms.join(", ")}`,
    })),
    { files: /^ui\/src\/pages\/\w+\//, pattern: /from '\.\.\/\w/, advice: "a page uses no other page's files" },
    ...Object.entries(headers).map(([name, folder]) => ({
        files: new RegExp(`^src/(?!${folder}/).*\\.[ch]$`),
        pattern: new RegExp(`#include [<"]${name}`),
        advice: `only src/${folder}/ includes it`,
    })),
];

function checkRules(rules: Rule[]): Result {
    const faults: string[] = [];
    const files = new Set<string>();
    for (const { files: which, pattern, unless, advice } of rules) {
        for (const file of these(which)) {
            files.add(file);
            read(file).split("\n").forEach((line, i) => {
                const found = pattern.exec(line.replace(/^\s*(\/?\*|\/\/).*/, ""));
                if (found && !unless?.test(line)) faults.push(`${file}:${i + 1}: ${found[0]}: ${advice}`);
            });
        }
    }
    return { said: `${files.size} files`, faults };
}

function checkLines(): Result {
    const files = these(/\.([ch]|tsx?|sh)$/);
    const faults = files.flatMap((file) => read(file).split("\n").map((line) => [...line].length)
        .flatMap((n, i) => n > COLUMNS ? [`${file}:${i + 1}: ${n} columns`] : []));
    return { said: `${files.length} files`, faults };
}

// An option that is parsed and then forgotten is worse than none.
function checkConfig(): Result {
    const keys = [...read("api/config.def").matchAll(/^KL_CONFIG_\w+\("([^"]+)", ([a-z0-9_]+),/gm)];
    const parses = (f: string) => basename(f).startsWith("config") && basename(f) !== "config_shared.c";
    const readers = these(/^src\/.*\.[ch]$/).filter((f) => !parses(f)).map(read).join("\n");
    const words = new Set(readers.match(/\w+/g));
    const faults = keys.filter((k) => !words.has(k[2]!)).map((k) => `api/config.def: nothing reads ${k[1]}`);
    return { said: `${keys.length} keys, all read`, faults };
}

// Paths in `code` and links of documents: a file or folder of the repository whose path ends so.
function checkPaths(): Result {
    const there = new Set<string>();
    for (const file of tracked) {
        const parts = file.split("/");
        for (let end = parts.length; end > 0; end--) {
            for (let from = 0; from < end; from++) there.add(parts.slice(from, end).join("/"));
        }
    }
    Object.keys(headers).forEach((name) => there.add(name));
    const exists = (path: string) => {
        const pattern = new RegExp(`^${path.replaceAll(".", "\\.").replace(/\*|<\w+>/g, "[^/]*")}$`);
        return there.has(path) || (/[*<]/.test(path) && [...there].some((f) => pattern.test(f)));
    };
    const faults: string[] = [];
    let count = 0;
    for (const file of these(/\.md$/).filter((f) => !/^Status: withdrawn/m.test(read(f)))) {
        read(file).split("\n").forEach((line, i) => {
            const links = [...line.matchAll(/\]\((?!\w+:|#)([^)# ]+)[)#]/g)].map((m) => join(dirname(file), m[1]!));
            const named = [...line.matchAll(/`([\w.*<>/-]+)`/g)].map((m) => m[1]!).filter((path) =>
                /^(src|tests|docs|scripts|bench|api|cmake)\/|^[\w*<>/-]+\.(c|h|def|ts|sh|md|slt)$/.test(path));
            for (const path of [...links, ...named].map((p) => p.replace(/\/$/, ""))) {
                count++;
                if (!exists(path)) faults.push(`${file}:${i + 1}: there is no ${path}`);
            }
        });
    }
    return { said: `${count} paths in documents`, faults };
}

// Runs a program; every line that it prints is a fault when it fails.
async function run(said: string, command: string, ...args: string[]): Promise<Result> {
    const child = spawn(command, args, { stdio: ["ignore", "pipe", "pipe"] });
    let out = "";
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding("utf8").on("data", (text) => (out += text));
    const status = await new Promise<number | null>((done, fail) => child.on("error", fail).on("close", done));
    const lines = out.split("\n").filter(Boolean);
    const faults = status === 0 ? [] : [...lines, `${command} ended with ${status}`];
    return { said: said || (lines.at(-1) ?? ""), faults };
}

async function checkFormat(): Promise<Result> {
    const { said, faults } = await run("clang-format", "scripts/fmt.sh", "--check");
    return { said, faults: [...new Set(faults.flatMap((line) => /^([^:]+:\d+):/.exec(line)?.[1] ?? []))] };
}

// Files that differ from the main branch; on the main branch itself, from the last commit but one. See .clang-tidy.
async function checkChanged(): Promise<Result> {
    const base = ["origin/main", "main", "HEAD~1"].flatMap((ref) => {
        try {
            return git("merge-base", "HEAD", ref).filter((commit) => commit !== git("rev-parse", "HEAD")[0]);
        } catch {
            return []; // no such ref here
        }
    })[0] ?? "HEAD";
    const changed = git("diff", "--name-only", "--diff-filter=d", base, "--", "src/*.c");
    const some = changed.slice(0, TIDY_FILES);
    const results = await Promise.all(some.map((_, i) => i).filter((i) => i < cpus().length).map((lane) =>
        run("", "clang-tidy", "-p", "build/release", "--quiet", ...some.filter((_, i) => i % cpus().length === lane))));
    const faults = results.flatMap((r) => r.faults.filter((line) => /: (warning|error):/.test(line)));
    return { said: `${some.length} of ${changed.length} changed files`, faults };
}

const scripts = these(/\.sh$|^\.ci\/run$/).filter((f) => !/^bench\/(?!run)/.test(f)); // bench/run.sh has the others
const parts: Record<string, () => Result | Promise<Result>> = {
    format: checkFormat,
    lines: checkLines,
    calls: () => checkRules(banned),
    config: checkConfig,
    paths: checkPaths,
    layers: () => run("", "node_modules/.bin/tsx", "scripts/layers.ts", "--allow", LAYERS_LEFT),
    types: () => run("tsc", "node_modules/.bin/tsc", "--noEmit"),
    ui: () => run("tsc", "node_modules/.bin/tsc", "--noEmit", "-p", "ui"),
    made: () => run("what api/messages.def makes", "node_modules/.bin/tsx", "scripts/messages.ts", "--check"),
    shell: () =>
        run(`${scripts.length} scripts`, "shellcheck", "-x", "-P", "bench", "-S", "warning", "-f", "gcc", ...scripts),
    tidy: checkChanged,
};
const advice: Record<string, string> = {
    format: "`make fmt` formats them",
    layers: "a folder uses those below it only: see the order in src/CMakeLists.txt",
    lines: `${COLUMNS} columns are the most`,
    ui: "`make setup` installs its packages",
};

const chosen = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts);
let failed = 0;
const running = chosen.map((name) => [name, Promise.resolve().then(parts[name])] as const);
for (const [name, result] of running) {
    const { said, faults } = await result;
    const bad = faults.length > 0;
    console.log(`${bad ? "FAILED" : "ok    "} ${name.padEnd(8)}${bad ? (advice[name] ?? "") : said}`);
    for (const fault of faults.slice(0, SHOWN)) console.log(`       ${fault}`);
    if (faults.length > SHOWN) console.log(`       and ${faults.length - SHOWN} more`);
    failed += Number(bad);
}
console.log(`${chosen.length - failed} passed, ${failed} failed`);
process.exit(failed > 0 ? 1 : 0);
