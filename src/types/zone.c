/* Time zones; see zone.h. The C library converts only to the zone of the whole process, so this file reads the TZif
 * files (RFC 8536) itself. All of them are read at once, so a name from a client is never used as a path. */
#include "types/zone.h"
#include "os/os.h"

#include <ctype.h>
#include <fts.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define HOUR 3600
#define DAY (24 * HOUR)
#define NAME_BYTES 64
#define ZONES_MAX 2048
#define FILE_BYTES_MAX 65536
#define TYPE_BYTES 6 /* a TZif type: i32 offset | u8 is daylight saving time | u8 index of the abbreviation */

/* ---- POSIX specifications, such as CET-1CEST,M3.5.0,M10.5.0/3 ---- */

static bool accept_char(const char **s, char c) {
    bool matches = **s == c;
    *s += matches;
    return matches;
}

static bool read_number(const char **s, int min, int max, int *ret) {
    const char *start = *s;
    for (*ret = 0; isdigit((unsigned char)**s) && *ret <= max; ++*s) {
        *ret = *ret * 10 + (**s - '0');
    }
    return *s > start && *ret >= min && *ret <= max;
}

static void skip_abbreviation(const char **s) {
    const char *end = **s == '<' ? strchr(*s, '>') : NULL;
    while (end != NULL ? *s <= end : isalpha((unsigned char)**s)) {
        ++*s;
    }
}

/* Reads [+-]hh[:mm[:ss]] or [+-]hhmm as seconds. */
static bool read_time(const char **s, int32_t *ret) {
    int sign = !accept_char(s, '+') && accept_char(s, '-') ? -1 : 1, hours, minutes = 0, seconds = 0;
    const char *start = *s;
    bool ok = read_number(s, 0, 9999, &hours);
    if (*s - start == 4) {
        minutes = hours % 100;
        hours /= 100;
    } else if (ok && accept_char(s, ':')) {
        ok = read_number(s, 0, 59, &minutes) && (!accept_char(s, ':') || read_number(s, 0, 59, &seconds));
    }
    *ret = sign * (hours * HOUR + minutes * 60 + seconds);
    return ok && hours < 7 * 24 && minutes < 60;
}

static bool read_change(const char **s, struct kl_zone_change *ret) {
    ret->seconds = 2 * HOUR;
    return accept_char(s, ',') && accept_char(s, 'M') && read_number(s, 1, 12, &ret->month) && accept_char(s, '.') &&
           read_number(s, 1, 5, &ret->week) && accept_char(s, '.') && read_number(s, 0, 6, &ret->weekday) &&
           (!accept_char(s, '/') || read_time(s, &ret->seconds));
}

static bool copy_name(struct kl_slice name, char ret[NAME_BYTES]) {
    return name.len > 0 && name.len < NAME_BYTES && snprintf(ret, NAME_BYTES, "%.*s", KL_FMT(name)) == (int)name.len;
}

/* Parses a specification into the rule of *zone. Changes must have the form Mm.w.d, as in the IANA database. */
static bool parse_rule(struct kl_slice text, struct kl_zone *zone) {
    char copy[NAME_BYTES];
    const char *s = copy;
    int32_t west;
    if (!copy_name(text, copy)) {
        return false;
    }
    skip_abbreviation(&s);
    if (!read_time(&s, &west)) {
        return false;
    }
    zone->standard = -west;
    if (*s == '\0') {
        return true;
    }
    skip_abbreviation(&s);
    west -= HOUR;
    bool ok = *s == ',' || read_time(&s, &west);
    zone->daylight = -west;
    return ok && read_change(&s, &zone->start) && read_change(&s, &zone->end) && *s == '\0';
}

bool kl_zone_parse(struct kl_slice name, struct kl_zone *ret) {
    /* The names of UTC, and the common abbreviations with their meanings in PostgreSQL. */
    static const struct {
        const char *name;
        int minutes;
    } fixed[] = {{"utc", 0}, {"gmt", 0}, {"z", 0}, {"zulu", 0}, {"ut", 0}, {"uct", 0}, {"universal", 0}, {"etc/utc", 0},
        {"etc/gmt", 0}, {"etc/universal", 0}, {"hst", -600}, {"akst", -540}, {"akdt", -480}, {"pst", -480},
        {"pdt", -420}, {"mst", -420}, {"mdt", -360}, {"cst", -360}, {"cdt", -300}, {"est", -300}, {"edt", -240},
        {"ast", -240}, {"adt", -180}, {"nst", -210}, {"ndt", -150}, {"brt", -180}, {"wet", 0}, {"bst", 60}, {"wat", 60},
        {"cet", 60}, {"cest", 120}, {"met", 60}, {"mest", 120}, {"eet", 120}, {"eest", 180}, {"ist", 120},
        {"sast", 120}, {"eat", 180}, {"pkt", 300}, {"hkt", 480}, {"awst", 480}, {"jst", 540}, {"kst", 540},
        {"acst", 570}, {"acdt", 630}, {"aest", 600}, {"aedt", 660}, {"nzst", 720}, {"nzdt", 780}};
    *ret = (struct kl_zone){0};
    for (size_t i = 0; name.len > 0 && i < KL_LEN(fixed); i++) {
        if (fixed[i].name[0] == (name.ptr[0] | ('a' - 'A')) && kl_slice_ieq_str(name, fixed[i].name)) {
            ret->standard = fixed[i].minutes * 60;
            return true;
        }
    }
    return parse_rule(name, ret);
}

/* ---- the database ---- */

struct entry {
    char name[NAME_BYTES];
    struct kl_zone zone;
    struct kl_buf file;
};

static pthread_mutex_t load_lock = PTHREAD_MUTEX_INITIALIZER; /* held while `entries` is filled */
static struct entry entries[ZONES_MAX];                       /* sorted by name; immutable once n_entries is set */
static atomic_size_t n_entries;

/* Reads a TZif header and its data block, whose times have time_bytes bytes. Rejects files that count leap seconds. */
static bool read_block(struct kl_reader *r, size_t time_bytes, struct kl_zone *ret) {
    bool ok = kl_slice_starts_with(kl_read_bytes(r, 20), KL_S("TZif"));
    size_t n_flags = kl_read_be32(r);
    n_flags += kl_read_be32(r);
    ok &= kl_read_be32(r) == 0;
    *ret = (struct kl_zone){.n_times = kl_read_be32(r)};
    size_t n_types = kl_read_be32(r), n_chars = kl_read_be32(r);
    ret->times = (const uint8_t *)kl_read_bytes(r, ret->n_times * time_bytes).ptr;
    ret->type_indexes = (const uint8_t *)kl_read_bytes(r, ret->n_times).ptr;
    ret->types = (const uint8_t *)kl_read_bytes(r, n_types * TYPE_BYTES).ptr;
    ret->abbreviations = kl_read_bytes(r, n_chars);
    kl_read_bytes(r, n_flags);
    ok &= !r->failed && n_types > 0;
    for (size_t i = 0; ok && i < ret->n_times; i++) {
        ok = ret->type_indexes[i] < n_types;
    }
    return ok;
}

/* Parses a TZif file of version 2 or later, which has a 32-bit block, a 64-bit block and a line with the rule. */
static bool parse_file(struct kl_slice file, struct kl_zone *ret) {
    struct kl_reader r;
    kl_reader_init(&r, file);
    return read_block(&r, 4, ret) && read_block(&r, 8, ret) &&
           parse_rule(kl_slice_trim(kl_slice(r.ptr, (size_t)(r.end - r.ptr))), ret);
}

static int compare_names(const void *a, const void *b) { return strcasecmp(a, b); }

/* Fills `entries`. After an I/O error it leaves them empty, so that the next lookup tries again. */
static void load_database(void) {
    char *directory = getenv("TZDIR");
    char *roots[] = {directory != NULL ? directory : (char *)"/usr/share/zoneinfo", NULL};
    FTS *tree = fts_open(roots, FTS_LOGICAL | FTS_NOCHDIR, NULL);
    bool ok = tree != NULL;
    size_t n = 0;
    for (FTSENT *f; ok && n < ZONES_MAX && (f = fts_read(tree)) != NULL;) {
        struct entry *e = &entries[n];
        const char *name = f->fts_path + KL_MIN(strlen(roots[0]), (size_t)f->fts_pathlen);
        name += *name == '/';
        if (f->fts_level == 1 && !isupper((unsigned char)*name)) { /* such as localtime, posix and right */
            fts_set(tree, f, FTS_SKIP);
        } else if (f->fts_info == FTS_F && copy_name(kl_slice_str(name), e->name)) {
            kl_buf_init(&e->file, 0);
            ok = kl_file_read(f->fts_path, FILE_BYTES_MAX, &e->file, NULL) == KL_OK;
            if (ok && parse_file(kl_buf_view(&e->file), &e->zone)) {
                n++;
            } else {
                kl_buf_deinit(&e->file);
            }
        } else {
            ok = f->fts_info != FTS_DNR && f->fts_info != FTS_ERR;
        }
    }
    if (tree != NULL) {
        fts_close(tree);
    }
    while (!ok && n > 0) {
        kl_buf_deinit(&entries[--n].file);
    }
    qsort(entries, n, sizeof(*entries), compare_names);
    n_entries = n;
}

static size_t count_entries(void) {
    if (n_entries == 0) {
        pthread_mutex_lock(&load_lock);
        if (n_entries == 0) {
            load_database();
        }
        pthread_mutex_unlock(&load_lock);
    }
    return n_entries;
}

static const struct entry *find_entry(struct kl_slice name) {
    char key[NAME_BYTES];
    return copy_name(name, key) ? bsearch(key, entries, count_entries(), sizeof(*entries), compare_names) : NULL;
}

const char *kl_zone_name(size_t number) { return number <= count_entries() ? entries[number - 1].name : NULL; }

enum kl_rc kl_zone_find(struct kl_slice name, struct kl_zone *ret, struct kl_err *err) {
    if (kl_zone_parse(name, ret)) {
        return KL_OK;
    }
    const struct entry *e = find_entry(name);
    if (e != NULL) {
        *ret = e->zone;
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "time zone \"%.*s\" not recognized",
        (int)KL_MIN(name.len, (size_t)NAME_BYTES), name.ptr);
    kl_err_hint(err, "%s",
        n_entries > 0 ? "Use a name such as Europe/Paris." : "Install the tzdata package on the server, or set TZDIR.");
    return KL_E_EXEC;
}

/* ---- offsets; times are in seconds ---- */

/* Returns the local time at which a change happens in a year. */
static int64_t change_time(const struct kl_zone_change *c, int year) {
    int64_t from = c->week < 5 ? kl_date_from_ymd(year, c->month, 7 * c->week - 6)
                               : kl_date_from_ymd(year + c->month / 12, c->month % 12 + 1, 1) - 7;
    int64_t weekday = (from % 7 + 11) % 7; /* day 0 was a Thursday */
    return (from + (c->weekday - weekday + 7) % 7) * DAY + c->seconds;
}

static int32_t offset_by_rule(const struct kl_zone *zone, int64_t utc) {
    int year, month, day;
    if (zone->start.month == 0) {
        return zone->standard;
    }
    kl_date_to_ymd((int32_t)kl_floor_div(utc + zone->standard, DAY), &year, &month, &day);
    int64_t start = change_time(&zone->start, year) - zone->standard;
    int64_t end = change_time(&zone->end, year) - zone->daylight;
    bool is_daylight = start < end ? utc >= start && utc < end : utc >= start || utc < end;
    return is_daylight ? zone->daylight : zone->standard;
}

static int32_t type_offset(const struct kl_zone *zone, size_t index) {
    struct kl_reader type;
    kl_reader_init(&type, kl_slice(zone->types + index * TYPE_BYTES, TYPE_BYTES));
    return (int32_t)kl_read_be32(&type);
}

/* Returns the index of the type that applies after the first n transitions. */
static size_t type_after(const struct kl_zone *zone, size_t n) { return n > 0 ? zone->type_indexes[n - 1] : 0; }

/* Returns the number of transitions that are not later than `utc`. */
static size_t count_transitions(const struct kl_zone *zone, int64_t utc) {
    size_t passed = 0, end = zone->n_times;
    while (passed < end) {
        size_t middle = (passed + end) / 2;
        struct kl_reader time;
        kl_reader_init(&time, kl_slice(zone->times + 8 * middle, 8));
        if ((int64_t)kl_read_be64(&time) <= utc) {
            passed = middle + 1;
        } else {
            end = middle;
        }
    }
    return passed;
}

static int32_t offset_at(const struct kl_zone *zone, int64_t utc) {
    size_t passed = count_transitions(zone, utc);
    return passed == zone->n_times ? offset_by_rule(zone, utc) : type_offset(zone, type_after(zone, passed));
}

int32_t kl_zone_offset(const struct kl_zone *zone, int64_t utc_us) {
    return offset_at(zone, kl_floor_div(utc_us, KL_US_PER_SEC));
}

int32_t kl_zone_local_offset(const struct kl_zone *zone, int64_t local_us) {
    int64_t local = kl_floor_div(local_us, KL_US_PER_SEC);
    int32_t after = offset_at(zone, local + DAY);
    return offset_at(zone, local - after) == after ? after : offset_at(zone, local - DAY);
}

void kl_zone_format_offset(int32_t offset, struct kl_buf *out) {
    int seconds = abs(offset);
    kl_buf_printf(out, "%c%02d", offset < 0 ? '-' : '+', seconds / HOUR);
    if (seconds % HOUR != 0) {
        kl_buf_printf(out, ":%02d", seconds / 60 % 60);
    }
    if (seconds % 60 != 0) {
        kl_buf_printf(out, ":%02d", seconds % 60);
    }
}

/* After the last transition, the abbreviation is the latest one that had the same offset. */
bool kl_zone_describe(const struct kl_zone *zone, int64_t utc_us, struct kl_buf *out) {
    int32_t offset = kl_zone_offset(zone, utc_us);
    for (size_t n = count_transitions(zone, kl_floor_div(utc_us, KL_US_PER_SEC)) + 1; zone->types != NULL && n-- > 0;) {
        const uint8_t *type = zone->types + type_after(zone, n) * TYPE_BYTES;
        if (type_offset(zone, type_after(zone, n)) == offset && type[5] < zone->abbreviations.len) {
            kl_buf_printf(out, "%.*s", KL_FMT(kl_slice_from(zone->abbreviations, type[5])));
            return type[4] != 0;
        }
    }
    if (offset == 0) {
        kl_buf_puts(out, "UTC");
    } else {
        kl_zone_format_offset(offset, out);
    }
    return false;
}

/* ---- the zone of a session ---- */

bool kl_time_set_zone(struct kl_time_settings *time, struct kl_slice name) {
    struct kl_zone zone = {0};
    bool is_utc = kl_slice_ieq_str(name, "UTC") || kl_slice_ieq_str(name, "Etc/UTC") || kl_slice_ieq_str(name, "GMT") ||
                  kl_slice_ieq_str(name, "Etc/GMT");
    bool is_fixed = is_utc || (parse_rule(name, &zone) && zone.start.month == 0 && zone.standard % 60 == 0 &&
                                  abs(zone.standard) < 16 * HOUR);
    const struct entry *e = is_fixed ? NULL : find_entry(name);
    time->zone = e != NULL ? (uint16_t)(e - entries + 1) : 0;
    time->offset_minutes = (int16_t)(is_fixed ? zone.standard / 60 : 0);
    return is_fixed || e != NULL;
}

struct kl_zone kl_time_zone(struct kl_time_settings time) {
    return time.zone > 0 ? entries[time.zone - 1].zone : (struct kl_zone){.standard = time.offset_minutes * 60};
}

int64_t kl_time_to_utc(struct kl_time_settings time, int64_t local_us) {
    int32_t offset =
        time.zone > 0 ? kl_zone_local_offset(&entries[time.zone - 1].zone, local_us) : time.offset_minutes * 60;
    return local_us - offset * KL_US_PER_SEC;
}
