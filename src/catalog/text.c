/* Formats table definitions for clients: the JSON in system.schemas, and the SQL text of defaults. Any thread. */
#include "catalog/internal.h"
#include "catalog/retain/retain.h"

/* Returns the name of the SQL function that generates this kind of default. The kind must not be NONE, LITERAL,
 * EXPR or GENERATED. */
static const char *function_name(enum kl_default_kind kind) {
    switch (kind) {
    case KL_DEFAULT_NOW:
        return "NOW";
    case KL_DEFAULT_SNOWFLAKE:
        return "SNOWFLAKE_ID";
    case KL_DEFAULT_UUID_V7:
        return "UUID_V7";
    case KL_DEFAULT_ULID:
        return "ULID";
    case KL_DEFAULT_CURRENT_USER:
        return "CURRENT_USER";
    case KL_DEFAULT_SEQUENCE:
    case KL_DEFAULT_NEXTVAL:
        return "NEXTVAL";
    case KL_DEFAULT_NONE:
    case KL_DEFAULT_LITERAL:
    case KL_DEFAULT_EXPR:
    case KL_DEFAULT_GENERATED:
        break;
    }
    KL_UNREACHABLE();
}

void kl_name_print(const char *name, struct kl_buf *out) {
    bool plain = (name[0] >= 'a' && name[0] <= 'z') || name[0] == '_';
    for (const char *c = name; *c; c++) {
        plain &= (*c >= 'a' && *c <= 'z') || (*c >= '0' && *c <= '9') || *c == '_';
    }
    if (plain && !kl_name_is_keyword(kl_slice_str(name))) {
        kl_buf_puts(out, name);
        return;
    }
    kl_name_to_sql(kl_slice_str(name), out);
}

/* Appends the call of nextval() for a default that uses a sequence. */
static void put_nextval(const struct kl_default *d, struct kl_buf *out) {
    struct kl_buf name = {0};
    const char *text = d->value.s;
    const char *dot = d->kind == KL_DEFAULT_NEXTVAL ? strchr(text, '.') : NULL;
    if (dot != NULL) {
        text = dot + 1;
        kl_buf_append(&name, d->value.s, (size_t)(text - d->value.s)); /* the namespace and the dot */
    }
    kl_name_print(text, &name);

    kl_buf_puts(out, "nextval(");
    kl_text_to_sql(kl_buf_view(&name), out);
    kl_buf_puts(out, d->kind == KL_DEFAULT_SEQUENCE ? "::regclass)" : ")");
    out->failed |= name.failed;
    kl_buf_deinit(&name);
}

void kl_default_text(const struct kl_default *d, struct kl_buf *out) {
    if (d->kind == KL_DEFAULT_NONE) {
        return;
    }
    if (d->kind == KL_DEFAULT_LITERAL) {
        kl_val_to_sql(&d->value, out);
        return;
    }
    if (d->kind == KL_DEFAULT_EXPR) {
        kl_buf_slice(out, kl_val_slice(&d->value));
        return;
    }
    if (d->kind == KL_DEFAULT_GENERATED) {
        kl_buf_printf(out, "GENERATED ALWAYS AS (%.*s) STORED", KL_FMT(kl_val_slice(&d->value)));
        return;
    }
    if (d->kind == KL_DEFAULT_NEXTVAL || d->kind == KL_DEFAULT_SEQUENCE) {
        put_nextval(d, out);
        return;
    }
    kl_buf_puts(out, function_name(d->kind));
    kl_buf_puts(out, "()");
}

static void put_str(struct kl_buf *out, const char *s) { kl_json_str(out, kl_slice_str(s)); }

/* Appends a literal default as a JSON number, boolean or null, or otherwise as a string. Unlike in query results, a
 * BIGINT is written as a number. */
static void literal_json(const struct kl_val *v, struct kl_buf *out) {
    if (v->null) {
        kl_buf_puts(out, "null");
    } else if (v->type == KL_T_BOOLEAN) {
        kl_buf_puts(out, v->b ? "true" : "false");
    } else if (kl_type_is_integer(v->type)) {
        kl_buf_i64(out, v->i);
    } else if (v->type == KL_T_FLOAT) {
        kl_json_float(out, (float)v->d);
    } else if (v->type == KL_T_DOUBLE) {
        kl_json_double(out, v->d);
    } else {
        struct kl_buf text = {0};
        kl_val_to_text(v, &text);
        kl_json_str(out, kl_buf_view(&text));
        out->failed = out->failed || text.failed;
        kl_buf_deinit(&text);
    }
}

static void default_json(const struct kl_default *d, struct kl_buf *out) {
    if (d->kind == KL_DEFAULT_NONE) {
        kl_buf_puts(out, "\"None\"");
    } else if (d->kind == KL_DEFAULT_LITERAL) {
        kl_buf_puts(out, "{\"Literal\":");
        literal_json(&d->value, out);
        kl_buf_putc(out, '}');
    } else if (d->kind == KL_DEFAULT_EXPR || d->kind == KL_DEFAULT_GENERATED) {
        kl_buf_puts(out, "{\"FunctionCall\":{\"name\":");
        kl_json_str(out, kl_val_slice(&d->value));
        kl_buf_puts(out, ",\"args\":[]}}");
    } else {
        kl_buf_printf(out, "{\"FunctionCall\":{\"name\":\"%s\",\"args\":[]}}", function_name(d->kind));
    }
}

void kl_enum_labels_json(const struct kl_user_type *e, struct kl_buf *out) {
    kl_buf_putc(out, '[');
    for (size_t i = 0; i < e->n_labels; i++) {
        kl_buf_puts(out, i ? "," : "");
        put_str(out, e->labels[i]);
    }
    kl_buf_putc(out, ']');
}

/* Appends the JSON object that describes one column in system.schemas. */
static void column_json(const struct kl_column *c, struct kl_buf *out) {
    kl_buf_printf(out, "{\"column_id\":%u,\"column_name\":", c->id);
    put_str(out, c->name);
    kl_buf_printf(out, ",\"ordinal_position\":%u,\"data_type\":", c->ordinal);
    kl_type_json_name(c->type, out);
    kl_buf_printf(out, ",\"is_nullable\":%s,\"is_primary_key\":%s,\"is_partition_key\":false,\"default_value\":",
        c->nullable ? "true" : "false", c->pk_pos ? "true" : "false");
    default_json(&c->def, out);
    kl_buf_puts(out, ",\"column_comment\":");
    if (c->comment) {
        put_str(out, c->comment);
    } else {
        kl_buf_puts(out, "null");
    }
    if (c->def.kind == KL_DEFAULT_GENERATED) {
        kl_buf_puts(out, ",\"is_generated\":true");
    }
    if (c->type.labels) {
        kl_buf_puts(out, ",\"enum_labels\":");
        kl_enum_labels_json(c->type.labels, out);
    }
    kl_buf_putc(out, '}');
}

static void system_columns_json(const struct kl_table *t, struct kl_buf *out) {
    struct kl_column seq = {
        .id = t->system_ordinal, .ordinal = t->system_ordinal, .name = "_seq", .type = KL_TYPE(BIGINT)};
    struct kl_column deleted = {.id = t->system_ordinal + 1u,
        .ordinal = (uint16_t)(t->system_ordinal + 1),
        .name = "_deleted",
        .type = KL_TYPE(BOOLEAN),
        .def = {.kind = KL_DEFAULT_LITERAL, .value = kl_val_bool(false)}};
    column_json(&seq, out);
    kl_buf_putc(out, ',');
    column_json(&deleted, out);
}

void kl_table_columns_json(const struct kl_table *t, const struct kl_table_version *v, struct kl_buf *out) {
    bool system_due = t->system_ordinal != 0;
    const char *comma = "";
    kl_buf_putc(out, '[');
    for (size_t i = 0; i < v->n_cols; i++) {
        if (system_due && v->cols[i].ordinal > t->system_ordinal) {
            kl_buf_puts(out, comma);
            system_columns_json(t, out);
            system_due = false;
            comma = ",";
        }
        kl_buf_puts(out, comma);
        column_json(&v->cols[i], out);
        comma = ",";
    }
    if (system_due) {
        kl_buf_puts(out, comma);
        system_columns_json(t, out);
    }
    kl_buf_putc(out, ']');
}

static void flush_policy_json(const struct kl_table_options *o, struct kl_buf *out) {
    kl_buf_puts(out, ",\"flush_policy\":");
    if (o->flush_rows && o->flush_interval_s) {
        kl_buf_printf(out, "{\"type\":\"combined\",\"row_limit\":%u,\"interval_seconds\":%u}", o->flush_rows,
            o->flush_interval_s);
    } else if (o->flush_rows) {
        kl_buf_printf(out, "{\"type\":\"row_limit\",\"row_limit\":%u}", o->flush_rows);
    } else if (o->flush_interval_s) {
        kl_buf_printf(out, "{\"type\":\"time_interval\",\"interval_seconds\":%u}", o->flush_interval_s);
    } else {
        kl_buf_puts(out, "null");
    }
}

static void row_security_json(const struct kl_table *t, struct kl_buf *out) {
    if (kl_table_has_row_security(t) || t->options.row_security == KL_ROW_SECURITY_DISABLED) {
        kl_buf_printf(out, ",\"row_security\":%s", kl_table_has_row_security(t) ? "true" : "false");
    }
    if (t->options.force_row_security || t->options.declines_force) {
        kl_buf_printf(out, ",\"force_row_security\":%s", t->options.force_row_security ? "true" : "false");
    }
}

void kl_history_text(uint32_t seconds, struct kl_buf *out) {
    static const struct {
        uint32_t seconds;
        const char *name;
    } units[] = {{86400, "day"}, {3600, "hour"}, {60, "minute"}, {1, "second"}};
    size_t i = 0;
    while (seconds % units[i].seconds != 0) {
        i++;
    }
    if (seconds == 0) {
        kl_buf_puts(out, "'off'");
    } else {
        kl_buf_printf(
            out, "'%u %s%s'", seconds / units[i].seconds, units[i].name, seconds > units[i].seconds ? "s" : "");
    }
}

const char *kl_period_name(enum kl_period p) {
    static const char *const names[KL_PERIODS] = {"second", "minute", "hour", "day"};
    KL_ASSERT(p < KL_PERIODS);
    return names[p];
}

static void put_write_limits(const struct kl_table_quotas *q, struct kl_buf *out) {
    const char *separator = "";
    for (enum kl_period p = 0; p < KL_PERIODS; p++) {
        if (q->writes[p] > 0) {
            kl_buf_printf(out, "%s%u per %s", separator, q->writes[p], kl_period_name(p));
            separator = ", ";
        }
    }
}

void kl_quotas_text(const struct kl_table_quotas *q, bool with_writes, bool with_bytes, struct kl_buf *out) {
    static const char *const units[] = {"B", "kB", "MB", "GB", "TB"};
    kl_buf_puts(out, "SET (");
    if (with_writes) {
        kl_buf_puts(out, kl_quotas_limit_writes(q) ? "USER_WRITES = '" : "USER_WRITES = 'off");
        put_write_limits(q, out);
        kl_buf_puts(out, with_bytes ? "', " : "'");
    }
    if (with_bytes && q->bytes == 0) {
        kl_buf_puts(out, "USER_BYTES = 'off'");
    } else if (with_bytes) {
        size_t unit = KL_MIN((size_t)__builtin_ctzll(q->bytes) / 10, KL_LEN(units) - 1);
        kl_buf_printf(out, "USER_BYTES = '%llu %s'", (unsigned long long)(q->bytes >> (10 * unit)), units[unit]);
    }
    kl_buf_putc(out, ')');
}

void kl_table_options_json(const struct kl_table *t, const struct kl_table_options *o, struct kl_buf *out) {
    switch (t->type) {
    case KL_TABLE_USER:
        kl_buf_puts(out, "{\"table_type\":\"USER\",\"storage_id\":");
        put_str(out, o->storage_id);
        kl_buf_printf(out, ",\"use_user_storage\":%s", o->use_user_storage ? "true" : "false");
        row_security_json(t, out);
        flush_policy_json(o, out);
        break;
    case KL_TABLE_SHARED:
        kl_buf_puts(out, "{\"table_type\":\"SHARED\",\"storage_id\":");
        put_str(out, o->storage_id);
        kl_buf_printf(out, ",\"access_level\":\"%s\"", kl_access_name(o->access));
        if (o->owner_column != 0) {
            kl_buf_puts(out, ",\"owner_column\":");
            put_str(out, t->cols[kl_table_owner_col(t)].name);
            kl_buf_printf(out, ",\"on_erase\":\"%s\"", kl_on_erase_name(o->on_erase));
        }
        row_security_json(t, out);
        flush_policy_json(o, out);
        break;
    case KL_TABLE_STREAM:
        kl_buf_printf(out,
            "{\"table_type\":\"STREAM\",\"ttl_seconds\":%u,\"eviction_strategy\":\"time_based\","
            "\"max_stream_size_bytes\":0"
            ",\"max_buffer\":%u%s",
            o->ttl_seconds, o->max_buffer, o->shared_scope ? ",\"scope\":\"SHARED\"" : "");
        row_security_json(t, out);
        kl_buf_putc(out, '}');
        return; /* STREAM rows are held in memory, so the flush, compression and retention options do not apply */
    case KL_TABLE_SYSTEM:
        kl_buf_puts(out, "{\"table_type\":\"SYSTEM\"}");
        return;
    case KL_TABLE_VIEW:
        kl_buf_puts(out, "{\"table_type\":\"VIEW\",\"definition\":");
        put_str(out, t->view_sql);
        kl_buf_putc(out, '}');
        return;
    }
    if (kl_quotas_limit_writes(&o->quotas)) {
        kl_buf_puts(out, ",\"user_writes\":\"");
        put_write_limits(&o->quotas, out);
        kl_buf_putc(out, '"');
    }
    if (o->quotas.bytes > 0) {
        kl_buf_printf(out, ",\"user_bytes\":%llu", (unsigned long long)o->quotas.bytes);
    }
    if (o->history_seconds > 0) {
        kl_buf_printf(out, ",\"history_seconds\":%u", o->history_seconds);
    }
    if (o->ignores_history) {
        kl_buf_puts(out, ",\"ignores_history\":true");
    }
    if (o->purge_days > 0) {
        kl_buf_printf(out, ",\"purge_within_days\":%u", o->purge_days);
    }
    if (o->retain.seconds > 0) {
        kl_buf_printf(out, ",\"retain_seconds\":%u,\"retain_by\":", o->retain.seconds);
        put_str(out, t->cols[kl_table_retain_col(t)].name);
    }
    if (o->shares_history) {
        kl_buf_puts(out, ",\"share_history\":true");
    }
    kl_buf_printf(out, ",\"deleted_retention_hours\":%u,\"compression\":\"zstd\"}", o->deleted_retention_hours);
}
