/* Time zones: fixed offsets, POSIX rules and the zones of the system's IANA database. Any thread.
 *
 * Times are microseconds since 1970-01-01, and offsets are seconds east of Greenwich. The database is read from $TZDIR
 * or /usr/share/zoneinfo when it is first needed, and stays unchanged until the process exits. */
#ifndef KL_TYPES_ZONE_H
#define KL_TYPES_ZONE_H

#include "types/types.h"

/* A time zone. It may be copied and needs no cleanup, and a zeroed struct is UTC. */
struct kl_zone {
    /* The history, as big-endian arrays of a TZif file: transition times, the type after each, and the types. */
    const uint8_t *times, *type_indexes, *types;
    uint32_t n_times;
    struct kl_slice abbreviations; /* NUL-terminated strings that the types refer to */
    /* The rule after the last transition. */
    int32_t standard, daylight;
    struct kl_zone_change {
        int month, week, weekday; /* month 0 means no daylight saving time, week 5 is the last, and Sunday is 0 */
        int32_t seconds;          /* local time of the change */
    } start, end;
};

/* Parses a zone that needs no database: UTC, an abbreviation such as PST, or a POSIX specification such as -05:30 or
 * UTC+3, in which a positive offset is west of Greenwich. Returns false for other names. */
bool kl_zone_parse(struct kl_slice name, struct kl_zone *ret);
/* Resolves a name that kl_zone_parse accepts, or else a name such as Europe/Paris, ignoring case. Returns KL_E_EXEC if
 * the zone is unknown. */
enum kl_rc kl_zone_find(struct kl_slice name, struct kl_zone *ret, struct kl_err *err);
/* Returns the offset that applies at a time in UTC. */
int32_t kl_zone_offset(const struct kl_zone *zone, int64_t utc_us);
/* Returns the offset to subtract from a local time. As in PostgreSQL, a skipped time has the offset before the
 * transition, and a repeated time has the offset after it. */
int32_t kl_zone_local_offset(const struct kl_zone *zone, int64_t local_us);
/* Appends the abbreviation that applies at a time in UTC, such as CEST. Returns true during daylight saving time. */
bool kl_zone_describe(const struct kl_zone *zone, int64_t utc_us, struct kl_buf *out);
/* Appends an offset as +HH, followed by :MM and :SS if necessary. */
void kl_zone_format_offset(int32_t offset, struct kl_buf *out);

/* ---- the zone of a session ---- */
/* Returns the name of the zone with this number in the database, counting from 1, or NULL after the last one. */
const char *kl_zone_name(size_t number);
/* Sets the zone in *time to UTC, a zone of the database, or a POSIX offset in whole minutes. Ignores case. Returns
 * false for any other name. */
bool kl_time_set_zone(struct kl_time_settings *time, struct kl_slice name);
/* Returns the zone that the settings select. */
struct kl_zone kl_time_zone(struct kl_time_settings time);
/* Converts a local time to UTC, with the rules of kl_zone_local_offset. */
int64_t kl_time_to_utc(struct kl_time_settings time, int64_t local_us);

#endif
