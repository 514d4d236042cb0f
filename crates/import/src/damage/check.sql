-- Runs check_table on the table `damage.relation`. Returns its SQLSTATE, its text, and the statements that make a
-- disagreeing index or foreign key again. All are empty for a sound table.
DO $$
DECLARE
    detail text; in_schema text; in_table text; culprit text; mend text;
BEGIN
    PERFORM meridian.check_table(current_setting('damage.relation'));
    PERFORM set_config(name, '', false) FROM unnest('{damage.state,damage.text,damage.mend}'::text[]) name;
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS
        detail = PG_EXCEPTION_DETAIL, in_schema = SCHEMA_NAME, in_table = TABLE_NAME, culprit = CONSTRAINT_NAME;
    SELECT format(E'BEGIN;\nALTER TABLE %s DROP CONSTRAINT %I;\nALTER TABLE %1$s ADD CONSTRAINT %2$I %s;\nCOMMIT;',
                  conrelid::regclass, conname, pg_get_constraintdef(oid))
    INTO mend FROM pg_constraint
    WHERE contype = 'f' AND conname = culprit AND conrelid::regclass::text = format('%I.%I', in_schema, in_table);
    PERFORM set_config('damage.state', SQLSTATE, false),
        set_config('damage.text', concat_ws('. ', SQLERRM, nullif(detail, '')), false),
        set_config('damage.mend', coalesce(mend, format('REINDEX TABLE %s;', current_setting('damage.relation'))), false);
END
$$;
SELECT current_setting('damage.state'), current_setting('damage.text'), current_setting('damage.mend')
