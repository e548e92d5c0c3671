// Checks that includes and calls in src/ run downward only, and that no circle of calls has more than three files.
//
//     tsx scripts/layers.ts [--build build/release] [--all] [--allow STEPS,CIRCLES]
//
// The order of the folders is that of `foreach(folder ..)` in src/CMakeLists.txt, and inside a folder that of
// `set(folders ..)` in its own CMakeLists.txt; what lies beside such folders stands above them. Calls are taken from
// the object files of a build, so build first. Prints each step upward and each large circle; --all prints every one,
// not the first 40 of a kind. A call of a function that is for one folder alone counts as a step. Ends with 1 when
// there is any, or more than --allow says.
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

const MAX_CIRCLE = 3;
const args = process.argv.slice(2);
const build = args.includes("--build") ? args[args.indexOf("--build") + 1] : "build/release";
const shown = args.includes("--all") ? Infinity : 40;
const [steps, large] = args.includes("--allow") ? args[args.indexOf("--allow") + 1].split(",").map(Number) : [0, 0];

function listed(file: string, pattern: RegExp): string[] {
    return (existsSync(file) && readFileSync(file, "utf8").match(pattern)?.[1].trim().split(/\s+/)) || [];
}

// A folder's place, from the ground: greater is higher. Files beside inner folders have the hall's highest place.
const places = new Map<string, number>();
for (const hall of listed("src/CMakeLists.txt", /foreach\(folder ([^)]*)\)/)) {
    for (const inner of listed(`src/${hall}/CMakeLists.txt`, /set\(folders ([^)]*)\)/))
        places.set(`src/${hall}/${inner}`, places.size);
    places.set(`src/${hall}`, places.size);
}
// A folder inside an inner one is a part of it.
const place = (file: string) =>
    places.get(dirname(file).split("/").slice(0, 3).join("/"));

function files(folder: string): string[] {
    return readdirSync(folder, { withFileTypes: true }).flatMap((e) =>
        e.isDirectory() ? files(join(folder, e.name)) : /\.(c|h|def)$/.test(e.name) ? [join(folder, e.name)] : []);
}

// Functions that only one folder calls.
const doors = new Map([["kl_store_commit", "src/log"]]);

const upward: string[] = [];
function check(from: string, to: string, how: string) {
    const a = place(from), b = place(to);
    if (a !== undefined && b !== undefined && b > a) upward.push(`${from} ${how} ${to}`);
}

const sources = files("src");
for (const file of sources) {
    if (place(file) === undefined) upward.push(`${file} is in a folder that no CMakeLists.txt names`);
    for (const m of readFileSync(file, "utf8").matchAll(/^#include "([^"]+)"/gm)) {
        if (existsSync(`src/${m[1]}`)) check(file, `src/${m[1]}`, "includes");
    }
}

// Who defines a symbol, and who needs it.
const found = execFileSync("find", [join(build, "src"), "-name", "*.c.o", "-printf", "%T@ %p\n"], { encoding: "utf8" });
const objects = new Map<string, string>(); // by source, the newest: a file that changed its library left one behind
for (const line of found.trim().split("\n").sort((a, b) => parseFloat(a) - parseFloat(b))) {
    const object = line.slice(line.indexOf(" ") + 1);
    objects.set(object.replace(/CMakeFiles\/[^/]+\.dir\//, ""), object);
}
const owner = new Map<string, string>();
const data = new Set<string>(); // who names a table calls nobody
const needs = new Map<string, Set<string>>();
const nm = execFileSync("nm", ["-A", "--extern-only", ...objects.values()],
    { encoding: "utf8", maxBuffer: 1 << 28, stdio: ["ignore", "pipe", "ignore"] });
for (const line of nm.split("\n")) {
    const m = line.match(/src\/(.*?)\/?CMakeFiles\/[^/]+\.dir\/(.+\.c)\.o:\s*[0-9a-f]*\s+(\w) (\w+)$/);
    if (!m) continue;
    const file = join("src", m[1], m[2]);
    if (!existsSync(file)) continue; // left over from a file that has moved
    if (m[3] === "U") needs.set(file, (needs.get(file) ?? new Set()).add(m[4]));
    else owner.set(m[4], file);
    if (/[BDR]/.test(m[3])) data.add(m[4]);
}
const calls = new Map<string, Map<string, string>>(); // file -> file that it calls -> one of the names
for (const [file, names] of needs) {
    const to = new Map<string, string>();
    for (const name of names) {
        const other = owner.get(name);
        if (other && other !== file && !to.has(other) && !data.has(name)) to.set(other, name);
        if (other) check(file, other, `calls ${name} of`);
        if (doors.has(name) && dirname(file) !== doors.get(name))
            upward.push(`${file} calls ${name}, which is for ${doors.get(name)}/ alone`);
    }
    calls.set(file, to);
}

// Circles: strongly connected components, after Tarjan, "Depth-first search and linear graph algorithms" (1972).
const circles: string[][] = [];
const index = new Map<string, number>(), low = new Map<string, number>();
const stack: string[] = [];
function visit(file: string) {
    index.set(file, index.size);
    low.set(file, index.get(file)!);
    stack.push(file);
    for (const to of calls.get(file)?.keys() ?? []) {
        if (!index.has(to)) visit(to);
        if (stack.includes(to)) low.set(file, Math.min(low.get(file)!, low.get(to)!));
    }
    if (low.get(file) !== index.get(file)) return;
    const circle = stack.splice(stack.indexOf(file));
    if (circle.length > MAX_CIRCLE) circles.push(circle.sort());
}
for (const file of calls.keys()) if (!index.has(file)) visit(file);

function print(lines: string[]) {
    for (const line of lines.slice(0, shown)) console.log(line);
    if (lines.length > shown) console.log(`... and ${lines.length - shown} more; see them with --all`);
}
const fine = upward.length <= steps && circles.length <= large;
if (!fine || args.includes("--all")) {
    print(upward.sort());
    print(circles.map((c) => `circle of ${c.length} files: ${c.join(" ")}`));
}
console.log(`${sources.length} files, ${upward.length} steps upward, ${circles.length} circles of more than ` +
    `${MAX_CIRCLE} files`);
process.exit(fine ? 0 : 1);
