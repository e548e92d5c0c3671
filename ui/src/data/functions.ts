// The data types and functions that the console offers for completion. The SQL reference describes them.

/** Column types, with the most common first. */
export const types = [
  'TEXT',
  'BIGINT',
  'INT',
  'SMALLINT',
  'BOOLEAN',
  'DOUBLE',
  'REAL',
  'DECIMAL(12, 2)',
  'TIMESTAMP',
  'DATETIME',
  'DATE',
  'TIME',
  'INTERVAL',
  'JSON',
  'TEXT[]',
  'UUID',
  'INET',
  'VECTOR',
  'TSVECTOR',
  'FILE',
  'DOCUMENT',
  'BYTES',
  'ENCRYPTED',
  'EMBEDDING(384)',
];

/** Functions specific to KalamDB, each with the argument list that completion displays. */
export const kalamFunctions: Record<string, string> = {
  HYBRID: "(text @@ 'words', embedding <=> '[…]')",
  HIGHLIGHT: '(text)',
  RANK: '()',
  SNOWFLAKE_ID: '()',
  UUID_V7: '()',
  ULID: '()',
  FILE: "('name')",
  FILE_URL: '(file)',
  vector_search: "('table', 'column', '[…]', 10)",
};
export const functions = (
  'abs age array_agg avg bool_and bool_or cbrt ceil chr clock_timestamp coalesce concat ' +
  'concat_ws convert_from convert_to corr cosine_distance count cume_dist current_role date_bin date_part ' +
  'date_trunc decode degrees dense_rank div dot_product encode exp extract family first_value floor format gcd ' +
  'gen_random_uuid generate_series greatest host initcap inner_product json_agg json_array_elements ' +
  'json_array_elements_text json_array_length json_build_array json_build_object json_each json_each_text ' +
  'json_extract_path json_extract_path_text json_get json_get_int json_get_str json_object_agg json_object_keys ' +
  'json_strip_nulls json_typeof jsonb_set justify_interval l2_distance lag last_value lead least left length ln ' +
  'log lower lpad ltrim make_date make_interval make_time make_timestamp masklen max md5 min mod mode network now ' +
  'nth_value ntile nullif octet_length overlay percent_rank percentile_cont percentile_disc phraseto_tsquery pi ' +
  'plainto_tsquery position power radians random regexp_count regexp_instr regexp_like regexp_match regexp_matches ' +
  'regexp_replace regexp_split_to_array regexp_split_to_table regexp_substr repeat replace reverse right round ' +
  'row_number row_to_json rpad rtrim sha256 sign split_part sqrt starts_with string_agg string_to_table strpos ' +
  'substr substring sum to_char to_date to_hex to_json to_timestamp to_tsquery to_tsvector translate trim trunc ' +
  'ts_headline ts_rank unnest upper version websearch_to_tsquery width_bucket'
).split(' ');
