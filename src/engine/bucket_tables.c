/* Creates the tables and functions of the schema "storage" in one transaction, when a server with the Supabase API
 * starts or becomes the leader. */
#include "catalog/bucket_tables.h"
#include "auth/supabase.h"
#include "engine/request_runner.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#define TIMESTAMPS "created_at TIMESTAMPTZ DEFAULT now(), updated_at TIMESTAMPTZ DEFAULT now()"

static const char script[] =
    "CREATE NAMESPACE IF NOT EXISTS storage;"

    "CREATE SHARED TABLE storage.buckets (id TEXT PRIMARY KEY, name TEXT NOT NULL UNIQUE, "
    "owner UUID REFERENCES auth.users ON DELETE SET NULL, " TIMESTAMPS ", public BOOLEAN DEFAULT FALSE, "
    "avif_autodetection BOOLEAN DEFAULT FALSE, file_size_limit BIGINT, allowed_mime_types TEXT[], owner_id TEXT, "
    "type TEXT NOT NULL DEFAULT 'STANDARD') WITH (OWNER_COLUMN = 'owner_id', ON_ERASE = 'SET NULL');"
    "ALTER TABLE storage.buckets ENABLE ROW LEVEL SECURITY;"

    "CREATE SHARED TABLE storage.objects (id UUID PRIMARY KEY DEFAULT gen_random_uuid(), "
    "bucket_id TEXT REFERENCES storage.buckets, name TEXT, owner UUID, " TIMESTAMPS ", "
    "last_accessed_at TIMESTAMPTZ DEFAULT now(), metadata JSONB, "
    "path_tokens TEXT[] GENERATED ALWAYS AS (string_to_array(name, '/')) STORED, version TEXT, owner_id TEXT, "
    "user_metadata JSONB, " KL_OBJECT_FILE_COLUMN " FILE, CONSTRAINT bucketid_objname UNIQUE (bucket_id, name)) "
    "WITH (OWNER_COLUMN = 'owner_id');"
    "CREATE INDEX objects_listing ON storage.objects (bucket_id, lower(name));"
    "ALTER TABLE storage.objects ENABLE ROW LEVEL SECURITY;"

    "CREATE OR REPLACE FUNCTION storage.foldername(name TEXT) RETURNS TEXT[] LANGUAGE sql IMMUTABLE AS "
    "$$SELECT (string_to_array(name, '/'))[1:cardinality(string_to_array(name, '/')) - 1]$$;"
    "CREATE OR REPLACE FUNCTION storage.filename(name TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS "
    "$$SELECT split_part(name, '/', -1)$$;"
    "CREATE OR REPLACE FUNCTION storage.extension(name TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS "
    "$$SELECT split_part(split_part(name, '/', -1), '.', -1)$$";

static bool has_tables(struct kl_engine *e) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    return kl_cat_has_buckets(cat);
}

/* Runs the script. A failure only warns, so that the server starts on a full disk. */
static enum kl_rc create_tables(struct kl_engine *e, struct kl_err *err) {
    if (kl_tokens_supabase_url(e->options.tokens) == NULL || !kl__owns_global_data(e) || has_tables(e)) {
        return KL_OK;
    }

    const struct kl_exec_part part = {.sql = kl_slice_str(script)};
    struct kl_exec x = {.parts = &part, .n_parts = 1, .transaction = true};
    x.session = (struct kl_session){.user = KL_S("root"),
        .role = KL_ROLE_SYSTEM,
        .actor = KL_S("root"),
        .actor_role = KL_ROLE_SYSTEM,
        .ns = KL_S("default"),
        .request_id = KL_S("storage.objects")};
    struct kl_err failure = {0};
    if (kl__request_run_blocking(e, &x, &failure) != KL_OK) {
        kl_log_warn("files", "could not create the tables storage.buckets and storage.objects: %s", failure.msg);
    }
    return KL_OK;
}

const struct kl__module kl__bucket_tables_module = {.name = "bucket tables", .resume = create_tables};
