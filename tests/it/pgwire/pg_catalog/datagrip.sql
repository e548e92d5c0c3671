-- DataGrip's source is closed. These are its statements as public reports show them: bug reports to other servers
-- (risingwavelabs/risingwave 14224, datafusion-contrib/datafusion-postgres 165, dolthub/doltgresql 791) and notes of
-- projects that support it, for version 2025.1. Those marked RECONSTRUCTED are from memory of such reports.

-- name: session
select current_database() as a, current_schemas(false) as b

-- name: ServerStartupTime
-- rows: not compared
select round(extract(epoch from pg_postmaster_start_time() at time zone 'UTC')) as startup_time

-- name: oldest transaction, RECONSTRUCTED
-- rows: not compared
select L.transactionid::varchar::bigint as transaction_id from pg_catalog.pg_locks L
where L.transactionid is not null order by pg_catalog.age(L.transactionid) desc limit 1

-- name: current transaction, RECONSTRUCTED
-- rows: not compared
select case when pg_catalog.pg_is_in_recovery() then null
else (pg_catalog.txid_current() % 4294967296)::varchar::bigint end as current_txid

-- name: time zones, RECONSTRUCTED
-- rows: some of PostgreSQL's
select name, is_dst from pg_catalog.pg_timezone_names
union distinct select abbrev as name, is_dst from pg_catalog.pg_timezone_abbrevs

-- name: IsSuperUser
select usesuper from pg_user where usename = current_user

-- name: ListDatabases
-- rows: some of PostgreSQL's
-- ignore: description
select N.oid::bigint as id, datname as name, D.description, datistemplate as is_template,
datallowconn as allow_connections, pg_catalog.pg_get_userbyid(N.datdba) as "owner"
from pg_catalog.pg_database N left join pg_catalog.pg_shdescription D on N.oid = D.objoid
order by case when datname = pg_catalog.current_database() then -1::bigint else N.oid::bigint end

-- name: ListSchemas
-- ignore: state_number description
select N.oid::bigint as id, N.xmin as state_number, nspname as name, D.description,
pg_catalog.pg_get_userbyid(N.nspowner) as "owner"
from pg_catalog.pg_namespace N left join pg_catalog.pg_description D on N.oid = D.objoid
order by case when nspname = pg_catalog.current_schema() then -1::bigint else N.oid::bigint end

-- name: RetrieveTablespaces
-- rows: some of PostgreSQL's
-- ignore: state_number
select T.oid::bigint as id, T.spcname as name, T.xmin as state_number, pg_catalog.pg_get_userbyid(T.spcowner) as owner,
pg_catalog.pg_tablespace_location(T.oid) as location, T.spcoptions as options, D.description as comment
from pg_catalog.pg_tablespace T left join pg_catalog.pg_shdescription D on D.objoid = T.oid

-- name: RetrieveEventTriggers
-- ignore: state_number
select t.oid as id, t.xmin as state_number, t.evtname as name, t.evtevent as event, t.evtfoid as routine_id,
pg_catalog.pg_get_userbyid(t.evtowner) as owner, t.evttags as tags,
case when t.evtenabled = 'D' then 1 else 0 end as is_disabled
from pg_catalog.pg_event_trigger t

-- name: RetrieveTables
-- ignore: table_state_number
select T.relkind as table_kind, T.relname as table_name, T.oid as table_id, T.xmin as table_state_number,
false as table_with_oids, T.reltablespace as tablespace_id, T.reloptions as options, T.relpersistence as persistence,
(select pg_catalog.array_agg(inhparent::bigint order by inhseqno)::varchar from pg_catalog.pg_inherits
where T.oid = inhrelid) as ancestors,
(select pg_catalog.array_agg(inhrelid::bigint order by inhrelid)::varchar from pg_catalog.pg_inherits
where T.oid = inhparent) as successors,
T.relispartition as is_partition, pg_catalog.pg_get_partkeydef(T.oid) as partition_key,
pg_catalog.pg_get_expr(T.relpartbound, T.oid) as partition_expression, T.relam am_id,
pg_catalog.pg_get_userbyid(T.relowner) as "owner"
from pg_catalog.pg_class T where relnamespace = {public}::oid and relkind in ('r', 'm', 'v', 'f', 'p')
order by table_kind, table_id

-- name: tables changed since a transaction, RECONSTRUCTED
select T.oid from pg_catalog.pg_class T where relnamespace = {public}::oid
and pg_catalog.age(T.xmin) <= coalesce(nullif(greatest(pg_catalog.age('3'::varchar::xid), -1), -1), 2147483647)

-- name: RetrieveDataTypes
-- ignore: type_state_number
select T.oid as type_id, T.xmin as type_state_number, T.typname as type_name, T.typtype as type_sub_kind,
T.typcategory as type_category, T.typrelid as class_id, T.typbasetype as base_type_id,
case when T.typtype in ('c','e') then null else pg_catalog.format_type(T.typbasetype, T.typtypmod) end as type_def,
T.typndims as dimensions_number, T.typdefault as default_expression, T.typnotnull as mandatory,
pg_catalog.pg_get_userbyid(T.typowner) as "owner"
from pg_catalog.pg_type T left outer join pg_catalog.pg_class C on T.typrelid = C.oid
where T.typnamespace = {public}::oid and (T.typtype in ('d','e') or C.relkind = 'c'::"char" or
(T.typtype = 'b' and (T.typelem = 0 OR T.typcategory <> 'A')) or T.typtype = 'p' and not T.typisdefined)
order by 1

-- name: RetrieveColumns
-- ignore: column_state_number
with T as (select T.oid as table_id, T.relname as table_name from pg_catalog.pg_class T
where T.relnamespace = {public}::oid and T.relkind in ('r', 'm', 'v', 'f', 'p'))
select T.table_id, C.attnum as column_position, C.attname as column_name, C.xmin as column_state_number,
C.atttypmod as type_mod, C.attndims as dimensions_number, pg_catalog.format_type(C.atttypid, C.atttypmod) as type_spec,
C.atttypid as type_id, C.attnotnull as mandatory,
pg_catalog.pg_get_expr(D.adbin, T.table_id) as column_default_expression, not C.attislocal as column_is_inherited,
C.attfdwoptions as options, C.attisdropped as column_is_dropped, C.attidentity as identity_kind,
C.attgenerated as generated
from T join pg_catalog.pg_attribute C on T.table_id = C.attrelid
left join pg_catalog.pg_attrdef D on (C.attrelid, C.attnum) = (D.adrelid, D.adnum)
where attnum > 0 order by table_id, attnum

-- name: RetrieveIndices
-- ignore: state_number
select tab.oid table_id, tab.relkind table_kind, ind_stor.relname index_name, ind_head.indexrelid index_id,
ind_stor.xmin state_number, ind_head.indisunique is_unique, ind_head.indisprimary is_primary,
ind_head.indnullsnotdistinct nulls_not_distinct,
pg_catalog.pg_get_expr(ind_head.indpred, ind_head.indrelid) as condition,
(select pg_catalog.array_agg(inhparent::bigint order by inhseqno)::varchar from pg_catalog.pg_inherits
where ind_stor.oid = inhrelid) as ancestors,
ind_stor.reltablespace tablespace_id, opcmethod as access_method_id
from pg_catalog.pg_class tab
join pg_catalog.pg_index ind_head on ind_head.indrelid = tab.oid
join pg_catalog.pg_class ind_stor on tab.relnamespace = ind_stor.relnamespace and ind_stor.oid = ind_head.indexrelid
left join pg_catalog.pg_opclass on pg_opclass.oid = ANY(indclass)
where tab.relnamespace = {public}::oid and tab.relkind in ('r', 'm', 'v', 'p') and ind_stor.relkind in ('i', 'I')

-- name: RetrieveIndexColumns
-- ignore: opclass
select ind_head.indexrelid index_id, k col_idx, k <= indnkeyatts in_key, ind_head.indkey[k-1] column_position,
ind_head.indoption[k-1] column_options, ind_head.indcollation[k-1] as collation, colln.nspname as collation_schema,
collname as collation_str, ind_head.indclass[k-1] as opclass,
case when opcdefault then null else opcn.nspname end as opclass_schema,
case when opcdefault then null else opcname end as opclass_str,
case when indexprs is null then null
when ind_head.indkey[k-1] = 0 then chr(27) || pg_catalog.pg_get_indexdef(ind_head.indexrelid, k::int, true)
else pg_catalog.pg_get_indexdef(ind_head.indexrelid, k::int, true) end as expression, amcanorder can_order
from pg_catalog.pg_index ind_head
join pg_catalog.pg_class ind_stor on ind_stor.oid = ind_head.indexrelid
cross join unnest(ind_head.indkey) with ordinality u(u, k)
left join pg_catalog.pg_collation on pg_collation.oid = ind_head.indcollation[k-1]
left join pg_catalog.pg_namespace colln on collnamespace = colln.oid
cross join pg_catalog.pg_indexam_has_property(ind_stor.relam, 'can_order') amcanorder
left join pg_catalog.pg_opclass on pg_opclass.oid = ind_head.indclass[k-1]
left join pg_catalog.pg_namespace opcn on opcnamespace = opcn.oid
where ind_stor.relnamespace = {public}::oid and ind_stor.relkind in ('i', 'I')
order by index_id, k

-- name: RetrieveConstraints
-- ignore: con_state_id
select T.oid table_id, relkind table_kind, C.oid::bigint con_id, C.xmin::varchar::bigint con_state_id,
conname con_name, contype con_kind, conkey con_columns, conindid index_id, confrelid ref_table_id,
condeferrable is_deferrable, condeferred is_init_deferred, confupdtype on_update, confdeltype on_delete,
connoinherit no_inherit, pg_catalog.pg_get_expr(conbin, T.oid) con_expression, confkey ref_columns,
conexclop::int[] excl_operators, array(select unnest::regoper::varchar from unnest(conexclop)) excl_operators_str
from pg_catalog.pg_constraint C join pg_catalog.pg_class T on C.conrelid = T.oid
where relkind in ('r', 'v', 'f', 'p') and relnamespace = {public}::oid and contype in ('p', 'u', 'f', 'c', 'x')
and connamespace = {public}::oid

-- name: ListLanguages
-- rows: some of PostgreSQL's
-- ignore: state_number validator validatorschema
select l.oid as id, l.xmin state_number, lanname as name, lanpltrusted as trusted, h.proname as handler,
hs.nspname as handlerSchema, i.proname as inline, isc.nspname as inlineSchema, v.proname as validator,
vs.nspname as validatorSchema
from pg_catalog.pg_language l
left join pg_catalog.pg_proc h on h.oid = lanplcallfoid
left join pg_catalog.pg_namespace hs on hs.oid = h.pronamespace
left join pg_catalog.pg_proc i on i.oid = laninline
left join pg_catalog.pg_namespace isc on isc.oid = i.pronamespace
left join pg_catalog.pg_proc v on v.oid = lanvalidator
left join pg_catalog.pg_namespace vs on vs.oid = v.pronamespace
order by lanname

-- name: RetrieveRoutines
-- ignore: lang_oid r_state_number
with languages as (select oid as lang_oid, lanname as lang from pg_catalog.pg_language),
routines as (select proname as r_name, prolang as lang_oid, oid as r_id, xmin as r_state_number,
proargnames as arg_names, proargmodes as arg_modes, proargtypes::int[] as in_arg_types,
proallargtypes::int[] as all_arg_types, pg_catalog.pg_get_expr(proargdefaults, 0) as arg_defaults,
provariadic as arg_variadic_id, prorettype as ret_type_id, proretset as ret_set, prokind as kind,
provolatile as volatile_kind, proisstrict as is_strict, prosecdef as is_security_definer,
proconfig as configuration_parameters, procost as cost, pg_catalog.pg_get_userbyid(proowner) as "owner",
prorows as rows , proleakproof as is_leakproof , proparallel as concurrency_kind
from pg_catalog.pg_proc where pronamespace = {public}::oid and not (prokind = 'a'))
select * from routines natural join languages

-- name: RetrieveSequences
-- ignore: sequence_state_number
select cls.xmin as sequence_state_number, sq.seqrelid as sequence_id, cls.relname as sequence_name,
pg_catalog.format_type(sq.seqtypid, null) as data_type, sq.seqstart as start_value, sq.seqincrement as inc_value,
sq.seqmin as min_value, sq.seqmax as max_value, sq.seqcache as cache_size, sq.seqcycle as cycle_option,
pg_catalog.pg_get_userbyid(cls.relowner) as "owner"
from pg_catalog.pg_sequence sq join pg_class cls on sq.seqrelid = cls.oid where cls.relnamespace = {public}::oid

-- name: RetrieveViewSources
select T.relkind as view_kind, T.oid as view_id, pg_catalog.pg_get_viewdef(T.oid, true) as source_text
from pg_catalog.pg_class T join pg_catalog.pg_namespace N on T.relnamespace = N.oid
where N.oid = {public}::oid and T.relkind in ('m','v')

-- name: RetrieveFunctionSources
with system_languages as (select oid as lang from pg_catalog.pg_language where lanname in ('c','internal'))
select oid as id, pg_catalog.pg_get_function_arguments(oid) as arguments_def,
pg_catalog.pg_get_function_result(oid) as result_def, pg_catalog.pg_get_function_sqlbody(oid) as sqlbody_def,
prosrc as source_text
from pg_catalog.pg_proc where pronamespace = {public}::oid and not (prokind = 'a')
and prolang not in (select lang from system_languages) and prosrc is not null

-- name: RetrieveRelations
select D.objid as dependent_id, D.refobjid as owner_id, D.refobjsubid as owner_subobject_id
from pg_depend D
join pg_class C_SEQ on D.objid = C_SEQ.oid and D.classid = 'pg_class'::regclass::oid
join pg_class C_TAB on D.refobjid = C_TAB.oid and D.refclassid = 'pg_class'::regclass::oid
where C_SEQ.relkind = 'S' and C_TAB.relkind = 'r' and D.refobjsubid <> 0 and (D.deptype = 'a' or D.deptype = 'i')
and C_TAB.relnamespace = {public}::oid order by owner_id
