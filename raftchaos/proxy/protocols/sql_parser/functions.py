"""The functions that a database has built in, and that change no table.

Any other function may be the application's own, and may write. sqlglot cannot decide that, since each of its dialects
also accepts the functions of all others. The names are those in the catalogs of PostgreSQL 15 and MariaDB 10.11 that
queries commonly use, together with some of later versions, of MySQL 8, and of PostgreSQL's own extensions.
"""

from typing import Final

_IN_BOTH: Final = frozenset(
    """
    abs acos all any any_value ascii asin atan atan2 avg bit_and bit_count bit_length bit_or bit_xor cast ceil ceiling
    char char_length character_length chr coalesce concat concat_ws convert cos cot count cume_dist current_date
    current_role current_time current_timestamp current_user date date_add degrees dense_rank exists exp extract
    first_value floor format greatest grouping json_array json_arrayagg json_exists json_object json_objectagg
    json_query json_table json_value lag last_value lead least left length ln localtime localtimestamp log log10 lower
    lpad ltrim max md5 min mod now nth_value ntile nullif octet_length percent_rank percentile_cont percentile_disc pi
    position pow power radians rank regexp_instr regexp_like regexp_replace regexp_substr repeat replace reverse right
    round row row_number rpad rtrim session_user sign sin some soundex sqrt stddev stddev_pop stddev_samp substr
    substring sum tan time timestamp trim upper var_pop var_samp variance version
    """.split()  # noqa: SIM905 - A list would take a line for each name.
)
_IN_POSTGRESQL: Final = frozenset(
    """
    acosh age array array_agg array_append array_cat array_dims array_fill array_length array_lower array_ndims
    array_position array_positions array_prepend array_remove array_replace array_to_json array_to_string
    array_to_tsvector array_upper asinh atanh bool_and bool_or btrim cardinality cbrt clock_timestamp col_description
    corr cosh covar_pop covar_samp current_database current_query current_schema current_schemas current_setting currval
    date_bin date_part date_trunc decode div encode every factorial format_type gen_random_uuid generate_series get_bit
    has_schema_privilege has_table_privilege hashtext hashtextextended host inet_server_addr initcap json_agg
    json_array_element json_array_element_text json_array_elements json_array_elements_text json_array_length
    json_build_array json_build_object json_each json_each_text json_extract_path json_extract_path_text json_object_agg
    json_object_field json_object_field_text json_object_keys json_populate_record json_populate_recordset
    json_strip_nulls json_to_record json_to_recordset json_to_tsvector json_typeof jsonb_agg jsonb_array_element
    jsonb_array_element_text jsonb_array_elements jsonb_array_elements_text jsonb_array_length jsonb_build_array
    jsonb_build_object jsonb_concat jsonb_contained jsonb_contains jsonb_delete jsonb_delete_path jsonb_each
    jsonb_each_text jsonb_exists jsonb_exists_all jsonb_exists_any jsonb_extract_path jsonb_extract_path_text
    jsonb_insert jsonb_object jsonb_object_agg jsonb_object_field jsonb_object_field_text jsonb_object_keys
    jsonb_path_exists jsonb_path_match jsonb_path_query jsonb_path_query_array jsonb_path_query_first
    jsonb_populate_record jsonb_populate_recordset jsonb_pretty jsonb_set jsonb_set_lax jsonb_strip_nulls
    jsonb_to_record jsonb_to_recordset jsonb_to_tsvector jsonb_typeof justify_days justify_hours justify_interval
    lastval levenshtein like make_interval make_time make_timestamp mode nextval normalize obj_description overlay
    phraseto_tsquery plainto_tsquery quote_ident random regexp_count regexp_match regexp_matches regexp_split_to_array
    regexp_split_to_table regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope regr_sxx regr_sxy regr_syy
    row_to_json set_config setweight sha256 sha384 sha512 similarity sinh split_part starts_with statement_timestamp
    string_agg string_to_array strpos tanh timezone to_ascii to_char to_date to_hex to_json to_jsonb to_number
    to_regclass to_regproc to_regtype to_timestamp to_tsquery to_tsvector transaction_timestamp translate trunc ts_debug
    ts_delete ts_filter ts_headline ts_lexize ts_parse ts_rank ts_rank_cd ts_token_type txid_current unaccent unnest
    uuid_generate_v4 uuidv4 uuidv7 websearch_to_tsquery width_bucket word_similarity xmlelement xmltable
    """.split()  # noqa: SIM905 - A list would take a line for each name.
)
_IN_MYSQL: Final = frozenset(
    """
    adddate addtime aes_decrypt aes_encrypt benchmark bin bin_to_uuid charset coercibility collation compress
    connection_id conv convert_tz crc32 crc32c curdate curtime database date_format date_sub datediff day dayname
    dayofmonth dayofweek dayofyear elt encrypt export_set extractvalue field find_in_set found_rows from_base64
    from_days from_unixtime get_lock group_concat hex hour if ifnull inet6_aton inet6_ntoa inet_aton inet_ntoa insert
    instr interval is_free_lock is_ipv4 is_ipv4_compat is_ipv4_mapped is_ipv6 is_used_lock isnull json_array_append
    json_array_insert json_compact json_contains json_contains_path json_depth json_detailed json_equals json_extract
    json_insert json_keys json_length json_loose json_merge json_merge_patch json_merge_preserve json_normalize
    json_overlaps json_pretty json_quote json_remove json_replace json_search json_set json_type json_unquote json_valid
    last_day last_insert_id lcase lengthb load_file locate log2 make_set makedate maketime match microsecond mid minute
    month monthname name_const natural_sort_key oct ord period_add period_diff quarter quote rand random_bytes
    release_all_locks release_lock row_count schema sec_to_time second sha sha1 sha2 sleep space std str_to_date strcmp
    subdate substring_index subtime sys_guid sysdate system_user time_format time_to_sec timediff timestampadd
    timestampdiff to_base64 to_days to_seconds truncate ucase uncompress uncompressed_length unhex unix_timestamp
    updatexml user utc_date utc_time utc_timestamp uuid uuid_short uuid_to_bin value values week weekday weekofyear
    weight_string year yearweek
    """.split()  # noqa: SIM905 - A list would take a line for each name.
)
"""It lacks MariaDB's `nextval`, because users of MySQL give that name to a function that updates a table."""
_SPATIAL_PREFIX: Final = "st_"
_SYSTEM_PREFIX: Final = "pg_"
_WRITING_SYSTEM_FUNCTIONS: Final = ("pg_logical_emit_message", "pg_notify")


def is_built_in(name: str, *, mysql: bool) -> bool:
    """Return whether a name in lower case is that of a built-in function which changes no table."""
    if name in _IN_BOTH or name.startswith(_SPATIAL_PREFIX):
        return True
    if mysql:
        return name in _IN_MYSQL
    return name in _IN_POSTGRESQL or (name.startswith(_SYSTEM_PREFIX) and name not in _WRITING_SYSTEM_FUNCTIONS)
