-- Tables and queries as XML. `definitions.sql` describes the format.
--
-- The planner provides `meridian.row_to_xml`, the lines of a row's columns, and `meridian.xml_name`, a name with escapes.

query_to_xml: rtrim($1, E'; \t\r\n'), 'table', 'row'
table_to_xml: 'TABLE ' || $1::text, name, name FROM (SELECT meridian.xml_name(relname) FROM pg_catalog.pg_class WHERE oid = $1) c (name)
    DECLARE
        spaces text := ' xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"' || coalesce(' xmlns="' || nullif($4, '') || '"', '');
        source text;
        root text;
        tree text;
        body text;
    BEGIN
        SELECT * INTO STRICT source, root, tree FROM (SELECT {}) names (s, r, t);
        EXECUTE format(
            E'SELECT coalesce(string_agg(%L || meridian.row_to_xml(r.*, %L) || %L, ''''), '''') FROM (%s\n) r',
            format(E'<%s>\n', CASE WHEN $3 THEN tree || spaces ELSE 'row' END),
            $2,
            format(E'</%s>\n\n', CASE WHEN $3 THEN tree ELSE 'row' END),
            source
        ) INTO body;
        RETURN xmlparse(CONTENT CASE WHEN $3 THEN body ELSE format(E'<%s%s>\n\n%s</%1$s>\n', root, spaces, body) END);
    END

cursor_to_xml
    DECLARE
        spaces text := ' xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"' || coalesce(' xmlns="' || nullif($5, '') || '"', '');
        source refcursor := $1;
        fetched record;
        body text := '';
    BEGIN
        IF $2 < 1 THEN
            RAISE 'cursor_to_xml with a count below 1 is not supported' USING ERRCODE = '0A000';
        END IF;
        FOR i IN 1..$2 LOOP
            FETCH source INTO fetched;
            EXIT WHEN NOT FOUND;
            body := body || format(E'<row%s>\n%s</row>\n\n', CASE WHEN $4 THEN spaces END, meridian.row_to_xml(fetched, $3));
        END LOOP;
        RETURN xmlparse(CONTENT CASE WHEN $4 THEN body ELSE format(E'<table%s>\n\n%s</table>\n', spaces, body) END);
    END

schema_to_xml
    DECLARE
        spaces text := ' xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"' || coalesce(' xmlns="' || nullif($4, '') || '"', '');
        space oid := quote_ident($1)::regnamespace;
        relation record;
        tag text;
        part text;
        body text := '';
    BEGIN
        IF NOT has_schema_privilege(space, 'USAGE') THEN
            RAISE 'permission denied for schema %', $1 USING ERRCODE = '42501';
        END IF;
        FOR relation IN
            SELECT oid::regclass AS id, meridian.xml_name(relname) AS tag FROM pg_catalog.pg_class
            WHERE relnamespace = space AND relkind IN ('r', 'm', 'v') AND has_table_privilege(oid, 'SELECT') ORDER BY relname
        LOOP
            tag := CASE WHEN $3 THEN relation.tag ELSE 'row' END;
            EXECUTE format(
                'SELECT coalesce(string_agg(%L || meridian.row_to_xml(r.*, %L) || %L, ''''), '''') FROM %s r',
                format(E'<%s>\n', tag), $2, format(E'</%s>\n\n', tag), relation.id
            ) INTO part;
            body := body || CASE WHEN $3 THEN part ELSE format(E'<%s>\n\n%s</%1$s>\n', relation.tag, part) END || E'\n';
        END LOOP;
        RETURN xmlparse(CONTENT format(E'<%s%s>\n\n%s</%1$s>\n', meridian.xml_name($1), spaces, body));
    END

-- Only the root declares name spaces, so each schema loses the declaration in its first tag.
database_to_xml
    SELECT xmlparse(CONTENT format(
        E'<%s xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"%s>\n\n%s</%1$s>\n',
        meridian.xml_name(current_database()),
        ' xmlns="' || nullif($3, '') || '"',
        string_agg(regexp_replace(schema_to_xml(nspname, $1, $2, '')::text, ' [^>]*', '') || E'\n', '' ORDER BY nspname)
    ))
    FROM pg_catalog.pg_namespace
    WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'meridian') AND has_schema_privilege(oid, 'USAGE')
