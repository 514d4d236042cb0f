-- XML Schemas for the documents of `xml.sql`. `definitions.sql` describes the format.

-- The subject is a query, a table, a schema, or with none of them the database. As in PostgreSQL, a column's modifier is
-- left out, and that of a domain only shows in the name of its base type.
query_to_xmlschema: rtrim($1, E'; \t\r\n'), NULL::oid, NULL::oid
table_to_xmlschema: NULL::text, $1::oid, NULL::oid
schema_to_xmlschema: NULL::text, NULL::oid, quote_ident($1)::regnamespace::oid
database_to_xmlschema: NULL::text, NULL::oid, NULL::oid
    DECLARE
        source text;
        relation oid;
        space oid;
        prefix text := '.' || replace(meridian.xml_name(current_database()), '.', '_x002E_');
        complex text := E'<xsd:complexType name="%s">\n  <xsd:%s>\n%s  </xsd:%2$s>\n</xsd:complexType>\n\n';
        element text := E'    <xsd:element name="%s" type="%s"%s/>\n';
        many text := ' minOccurs="0" maxOccurs="unbounded"';
        days text := E'\\p{Nd}{4}-\\p{Nd}{2}-\\p{Nd}{2}';
        hours text := E'\\p{Nd}{2}:\\p{Nd}{2}:\\p{Nd}{2}(.\\p{Nd}+)?';
        zones text := E'(\\+|-)\\p{Nd}{2}:\\p{Nd}{2}';
        spaces oid[];
        relations oid[];
        fields text[];
        field_types oid[];
        used oid[];
        used_names text[];
        bases oid[];
        modifiers int[];
        root text;
        root_type text;
        suffix text := '';
        body text;
    BEGIN
        SELECT * INTO STRICT source, relation, space FROM (SELECT {}) given (q, r, s);
        IF source IS NOT NULL THEN
            -- The join has one row of NULLs, and reads no row of the query.
            source := format(E'(SELECT 1) one LEFT JOIN (SELECT * FROM (%s\n) q LIMIT 0) r', source);
            EXECUTE format('SELECT ARRAY(SELECT json_object_keys(row_to_json(x.*))) FROM (SELECT r.* FROM %s ON true) x', source)
                INTO fields;
            EXECUTE (
                SELECT format('SELECT ARRAY[%s]::oid[] FROM %s %s ON true',
                    string_agg('pg_typeof(c' || n || ')::oid', ', ' ORDER BY n), source,
                    '(' || string_agg('c' || n, ', ' ORDER BY n) || ')')
                FROM generate_series(1, cardinality(fields)) n
            ) INTO field_types;
        ELSE
            IF NOT has_schema_privilege(space, 'USAGE') THEN
                RAISE 'permission denied for schema %', $1 USING ERRCODE = '42501';
            END IF;
            spaces := CASE WHEN space IS NOT NULL THEN ARRAY[space] WHEN relation IS NULL THEN ARRAY(
                SELECT oid FROM pg_catalog.pg_namespace
                WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'meridian') AND has_schema_privilege(oid, 'USAGE')
                ORDER BY nspname
            ) END;
            relations := CASE WHEN relation IS NOT NULL THEN ARRAY[relation] ELSE ARRAY(
                SELECT oid FROM pg_catalog.pg_class
                WHERE relnamespace = ANY (spaces) AND relkind IN ('r', 'm', 'v') AND has_table_privilege(oid, 'SELECT')
                ORDER BY relname, oid
            ) END;
            SELECT array_agg(attname::text ORDER BY n, attnum), array_agg(atttypid ORDER BY n, attnum) INTO fields, field_types
            FROM unnest(relations) WITH ORDINALITY u (r, n) JOIN pg_catalog.pg_attribute ON attrelid = r
            WHERE attnum > 0 AND NOT attisdropped;
        END IF;
        used := ARRAY(SELECT t FROM unnest(field_types) WITH ORDINALITY u (t, n) GROUP BY t ORDER BY min(n));
        WITH RECURSIVE beneath (n, t, modifier, depth) AS (
            SELECT n, t, -1, 0 FROM unnest(used) WITH ORDINALITY u (t, n)
            UNION ALL
            SELECT n, typbasetype, typtypmod, depth + 1 FROM beneath JOIN pg_catalog.pg_type ON oid = t WHERE typtype = 'd'
        )
        SELECT array_agg(t ORDER BY n), array_agg(modifier ORDER BY n) INTO bases, modifiers
        FROM (SELECT DISTINCT ON (n) n, t, modifier FROM beneath ORDER BY n, depth DESC) deepest;
        used := ARRAY(SELECT t FROM unnest(used || bases) WITH ORDINALITY u (t, n) GROUP BY t ORDER BY min(n));
        used_names := ARRAY(
            SELECT coalesce(standard, CASE typtype WHEN 'd' THEN 'Domain' ELSE 'UDT' END || prefix
                || '.' || replace(meridian.xml_name(nspname), '.', '_x002E_')
                || '.' || replace(meridian.xml_name(typname), '.', '_x002E_'))
            FROM unnest(used) WITH ORDINALITY u (t, n)
            JOIN pg_catalog.pg_type y ON y.oid = t JOIN pg_catalog.pg_namespace s ON s.oid = typnamespace
            LEFT JOIN (VALUES
                ('bpchar', 'CHAR'), ('varchar', 'VARCHAR'), ('numeric', 'NUMERIC'), ('int2', 'SMALLINT'), ('int4', 'INTEGER'),
                ('int8', 'BIGINT'), ('float4', 'REAL'), ('float8', 'DOUBLE'), ('bool', 'BOOLEAN'), ('time', 'TIME'),
                ('timetz', 'TIME_WTZ'), ('timestamp', 'TIMESTAMP'), ('timestamptz', 'TIMESTAMP_WTZ'), ('date', 'DATE'),
                ('xml', 'XML')
            ) v (own, standard) ON own = typname::text AND nspname = 'pg_catalog'
            ORDER BY n
        );
        SELECT string_agg(CASE WHEN t = 'pg_catalog.xml'::regtype::oid
            THEN E'<xsd:complexType mixed="true">\n  <xsd:sequence>\n    <xsd:any name="element"' || many
                || E' processContents="skip"/>\n  </xsd:sequence>\n</xsd:complexType>\n\n'
            ELSE format(E'<xsd:simpleType name="%s">\n%s</xsd:simpleType>\n\n', used_names[n], CASE
                WHEN bases[n] <> t THEN format(E'  <xsd:restriction base="%s%s"/>\n', beneath, CASE
                    WHEN modifiers[n] = -1 THEN ''
                    WHEN beneath IN ('CHAR', 'VARCHAR') THEN '_' || (modifiers[n] - 4)
                    WHEN beneath = 'NUMERIC' THEN format('_%s_%s', (modifiers[n] - 4) / 65536, (modifiers[n] - 4) % 65536)
                    WHEN beneath LIKE 'TIME%' THEN '_' || modifiers[n]
                END)
                ELSE '  <xsd:restriction base="xsd:' || restricted || '">' || facets || E'</xsd:restriction>\n'
            END)
        END, '' ORDER BY n) INTO body
        FROM (
            SELECT t, n::int, used_names[array_position(used, bases[n::int])] FROM unnest(used) WITH ORDINALITY u (t, n)
        ) u (t, n, beneath)
        LEFT JOIN (
            VALUES ('bpchar', 'string', E'\n  '), ('varchar', 'string', E'\n  '), ('text', 'string', E'\n  '),
                ('bytea', current_setting('xmlbinary') || 'Binary', E'\n  '),
                ('float4', 'float', ''), ('float8', 'double', ''), ('bool', 'boolean', '')
            UNION ALL
            SELECT a, b, format(E'\n    <xsd:maxInclusive value="%s"/>\n    <xsd:minInclusive value="%s"/>\n  ', c, -c - 1)
            FROM (VALUES ('int2', 'short', 32767), ('int4', 'int', 2147483647), ('int8', 'long', 9223372036854775807)) v (a, b, c)
            UNION ALL
            SELECT a, b, format(E'\n    <xsd:pattern value="%s"/>\n  ', c)
            FROM (VALUES ('date', 'date', days), ('time', 'time', hours), ('timetz', 'time', hours || zones),
                ('timestamp', 'dateTime', days || 'T' || hours), ('timestamptz', 'dateTime', days || 'T' || hours || zones)) v (a, b, c)
        ) v (own, restricted, facets) ON ('pg_catalog.' || own)::regtype::oid = t;
        IF source IS NOT NULL OR relation IS NOT NULL THEN
            root := CASE WHEN tableforest THEN 'row' ELSE 'table' END;
            IF relation IS NOT NULL THEN
                SELECT meridian.xml_name(relname), prefix || '.' || replace(meridian.xml_name(nspname), '.', '_x002E_')
                    || '.' || replace(meridian.xml_name(relname), '.', '_x002E_') INTO STRICT root, suffix
                FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace s ON s.oid = relnamespace WHERE c.oid = relation;
            END IF;
            root_type := CASE WHEN tableforest THEN 'RowType' ELSE 'TableType' END || suffix;
            body := concat(body, format(complex, 'RowType' || suffix, 'sequence', (
                SELECT string_agg(format(E'    <xsd:element name="%s" type="%s" %s></xsd:element>\n', meridian.xml_name(f),
                    used_names[array_position(used, field_types[n::int])],
                    CASE WHEN "nulls" THEN 'nillable="true"' ELSE 'minOccurs="0"' END), '' ORDER BY n)
                FROM unnest(fields) WITH ORDINALITY u (f, n)
            )));
            IF NOT tableforest THEN
                body := body || format(complex, root_type, 'sequence', format(element, 'row', 'RowType' || suffix, many));
            END IF;
        ELSIF space IS NOT NULL THEN
            SELECT meridian.xml_name(nspname) INTO STRICT root FROM pg_catalog.pg_namespace WHERE oid = space;
            suffix := prefix || '.' || replace(root, '.', '_x002E_');
            root_type := 'SchemaType' || suffix;
            body := concat(body, format(complex, root_type, CASE WHEN tableforest THEN 'sequence' ELSE 'all' END, (
                SELECT string_agg(format(element, meridian.xml_name(relname),
                    CASE WHEN tableforest THEN 'RowType' ELSE 'TableType' END || suffix
                        || '.' || replace(meridian.xml_name(relname), '.', '_x002E_'),
                    CASE WHEN tableforest THEN many END), '' ORDER BY relname)
                FROM pg_catalog.pg_class WHERE oid = ANY (relations)
            )));
        ELSE
            root := meridian.xml_name(current_database());
            root_type := 'CatalogType' || prefix;
            body := concat(body, format(complex, root_type, 'all', (
                SELECT string_agg(format(element, meridian.xml_name(nspname),
                    'SchemaType' || prefix || '.' || replace(meridian.xml_name(nspname), '.', '_x002E_'), ''), '' ORDER BY nspname)
                FROM pg_catalog.pg_namespace WHERE oid = ANY (spaces)
            )));
        END IF;
        RETURN xmlparse(CONTENT format(
            E'<xsd:schema\n    xmlns:xsd="http://www.w3.org/2001/XMLSchema"%s>\n\n%s<xsd:element name="%s" type="%s"/>\n\n</xsd:schema>',
            E'\n    targetNamespace="' || nullif(targetns, '') || E'"\n    elementFormDefault="qualified"', body, root, root_type
        ));
    END

-- The schema is the first child of the root, whose tag is the first line. A forest of rows has no root.
query_to_xml_and_xmlschema: query_to_xmlschema($1, $2, $3, $4), query_to_xml($1, $2, $3, $4), $3
table_to_xml_and_xmlschema: table_to_xmlschema($1, $2, $3, $4), table_to_xml($1, $2, $3, $4), $3
schema_to_xml_and_xmlschema: schema_to_xmlschema($1, $2, $3, $4), schema_to_xml($1, $2, $3, $4), false
database_to_xml_and_xmlschema: database_to_xmlschema($1, $2, $3), database_to_xml($1, $2, $3), false
    SELECT xmlparse(CONTENT CASE WHEN is_forest THEN concat(xsd, E'\n\n', document) ELSE overlay(
        document::text
        PLACING format(E' xsi:%s>\n\n%s\n\n',
            coalesce('schemaLocation="' || nullif(targetns, '') || ' #"', 'noNamespaceSchemaLocation="#"'), xsd)
        FROM strpos(document::text, E'>\n\n') FOR 3
    ) END)
    FROM (SELECT {} OFFSET 0) parts (xsd, document, is_forest)
