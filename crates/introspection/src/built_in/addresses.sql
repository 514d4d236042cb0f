-- The inverse of pg_identify_object_as_address. The format is that of definitions.sql.
pg_get_object_address
    DECLARE
        kind text := $1;
        names text[] := $2;
        given integer := cardinality($2);
        own text := $2[cardinality($2)];
        -- The name with all its qualifiers, and those alone: a schema, or the relation of a part.
        whole text := (SELECT string_agg(quote_ident(part), '.') FROM unnest($2) part);
        holder text := (SELECT string_agg(quote_ident(part), '.') FROM unnest($2[:cardinality($2) - 1]) part);
        listing text[];
        found_kind text;
    BEGIN
        IF array_position(names || $3, NULL) IS NOT NULL THEN
            RAISE 'name or argument lists may not contain nulls' USING ERRCODE = '22023';
        END IF;
        -- The catalog of each kind, and the prefix of its columns.
        listing := string_to_array(CASE
            WHEN kind IN ('table', 'index', 'sequence', 'view', 'materialized view', 'foreign table', 'table column',
                'foreign table column') THEN 'pg_class'
            WHEN kind IN ('function', 'procedure', 'aggregate') THEN 'pg_proc'
            WHEN kind IN ('table constraint', 'domain constraint') THEN 'pg_constraint conname conrelid'
            ELSE '{"type": "pg_type", "cast": "pg_cast", "operator": "pg_operator", "default value": "pg_attrdef",
                "large object": "pg_largeobject", "default acl": "pg_default_acl", "transform": "pg_transform",
                "operator of access method": "pg_amop", "function of access method": "pg_amproc",
                "publication relation": "pg_publication_rel", "publication namespace": "pg_publication_namespace",
                "user mapping": "pg_user_mapping", "rule": "pg_rewrite rulename ev_class",
                "trigger": "pg_trigger tgname tgrelid", "policy": "pg_policy polname polrelid",
                "collation": "pg_collation collname collnamespace", "conversion": "pg_conversion conname connamespace",
                "operator class": "pg_opclass opcname opcnamespace opcmethod",
                "operator family": "pg_opfamily opfname opfnamespace opfmethod",
                "statistics object": "pg_statistic_ext stxname stxnamespace",
                "text search parser": "pg_ts_parser prsname prsnamespace",
                "text search dictionary": "pg_ts_dict dictname dictnamespace",
                "text search template": "pg_ts_template tmplname tmplnamespace",
                "text search configuration": "pg_ts_config cfgname cfgnamespace",
                "schema": "pg_namespace nspname", "language": "pg_language lanname", "access method": "pg_am amname",
                "role": "pg_authid rolname", "database": "pg_database datname", "tablespace": "pg_tablespace spcname",
                "extension": "pg_extension extname", "event trigger": "pg_event_trigger evtname",
                "publication": "pg_publication pubname", "subscription": "pg_subscription subname",
                "foreign-data wrapper": "pg_foreign_data_wrapper fdwname", "server": "pg_foreign_server srvname",
                "parameter ACL": "pg_parameter_acl parname"}'::jsonb ->> kind
        END, ' ');
        IF listing IS NULL THEN
            RAISE '% object type "%"', CASE WHEN kind LIKE '% column' OR kind IN ('toast table', 'composite type')
                THEN 'unsupported' ELSE 'unrecognized' END, kind USING ERRCODE = '22023';
        ELSIF given <> 1 AND (cardinality(listing) = 2
            OR kind IN ('type', 'cast', 'domain constraint', 'large object', 'user mapping', 'transform',
                'publication namespace')) THEN
            RAISE 'name list length must be exactly 1' USING ERRCODE = '22023';
        ELSIF given < 1 THEN
            RAISE 'name list length must be at least 1' USING ERRCODE = '22023';
        ELSIF cardinality($3) <> 1 AND kind IN ('cast', 'domain constraint', 'user mapping', 'transform', 'default acl',
            'publication relation', 'publication namespace') THEN
            RAISE 'argument list length must be exactly 1' USING ERRCODE = '22023';
        ELSIF given < 3 AND kind LIKE '% of access method' OR given < 2 AND cardinality(listing) = 4 THEN
            RAISE 'name list length must be at least %', 2 + (kind LIKE '% of %')::integer USING ERRCODE = '22023';
        ELSIF cardinality($3) <> 2 AND (kind = 'operator' OR kind LIKE '% of access method') THEN
            RAISE 'argument list length must be exactly 2' USING ERRCODE = '22023';
        ELSIF given < 2 AND (kind LIKE '% column' OR kind = 'default value') THEN
            RAISE 'column name must be qualified' USING ERRCODE = '42601';
        ELSIF given < 2 AND kind IN ('table constraint', 'rule', 'trigger', 'policy') THEN
            RAISE 'must specify relation and object name' USING ERRCODE = '42601';
        END IF;
        classid := ('pg_catalog.' || listing[1])::regclass;
        objsubid := 0;
        CASE
        WHEN kind LIKE '% column' OR kind = 'default value' THEN
            objid := holder::regclass;
            SELECT attnum INTO objsubid FROM pg_catalog.pg_attribute WHERE attrelid = objid AND attname = own;
            IF NOT FOUND THEN
                RAISE 'column "%" of relation "%" does not exist', own, holder USING ERRCODE = '42703';
            ELSIF kind = 'default value' THEN
                objid := (SELECT d.oid FROM pg_catalog.pg_attrdef d WHERE adrelid = objid AND adnum = objsubid);
                objsubid := 0;
            END IF;
        WHEN listing[1] = 'pg_class' THEN
            objid := whole::regclass;
            found_kind := (SELECT o.type FROM pg_identify_object(classid, objid, 0) o);
            IF found_kind <> kind THEN
                RAISE '"%" is not % %', own, CASE kind WHEN 'index' THEN 'an' ELSE 'a' END, kind USING ERRCODE = '42809';
            END IF;
        WHEN listing[1] = 'pg_proc' THEN
            objid := format('%s(%s)', whole, array_to_string($3, ','))::regprocedure;
            found_kind := (SELECT o.type FROM pg_identify_object(classid, objid, 0) o);
            IF found_kind <> kind AND (kind, found_kind) <> ('function', 'aggregate') THEN
                RAISE '% is not % %', objid::regprocedure, CASE kind WHEN 'aggregate' THEN 'an' ELSE 'a' END, kind
                    USING ERRCODE = '42809';
            END IF;
        WHEN kind IN ('type', 'transform') THEN
            objid := own::regtype;
            objid := CASE kind WHEN 'type' THEN objid END;
        WHEN kind = 'operator' THEN
            objid := format('%s(%s)', concat_ws('.', holder, own), array_to_string($3, ','))::regoperator;
        WHEN kind = 'cast' THEN
            SELECT c.oid INTO objid FROM pg_catalog.pg_cast c WHERE castsource = own::regtype AND casttarget = $3[1]::regtype;
        WHEN kind = 'domain constraint' THEN
            SELECT c.oid INTO objid FROM pg_catalog.pg_constraint c WHERE contypid = own::regtype AND conname = $3[1];
        WHEN kind = 'large object' THEN
            objid := own::oid;
            objid := (SELECT m.oid FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid = objid);
        WHEN kind = 'default acl' THEN
            SELECT d.oid INTO objid FROM pg_catalog.pg_default_acl d
            WHERE defaclrole = quote_ident(names[1])::regrole AND defaclobjtype::text = $3[1]
                AND defaclnamespace = coalesce(quote_ident(names[2])::regnamespace::oid, 0);
        WHEN kind = 'publication relation' THEN
            objid := whole::regclass;
            objid := (SELECT r.oid FROM pg_catalog.pg_publication_rel r WHERE prrelid = objid
                AND prpubid = (pg_get_object_address('publication', $3, '{ }')).objid);
        WHEN kind = 'publication namespace' THEN
            objid := whole::regnamespace;
            objid := (SELECT n.oid FROM pg_catalog.pg_publication_namespace n WHERE pnnspid = objid
                AND pnpubid = (pg_get_object_address('publication', $3, '{ }')).objid);
        WHEN kind LIKE '% of access method' THEN
            EXECUTE format('SELECT oid FROM pg_catalog.pg_%s WHERE (%1$sfamily, %1$slefttype, %1$srighttype, %s) = ($1, $2, $3, $4)',
                substr(listing[1], 4), CASE listing[1] WHEN 'pg_amop' THEN 'amopstrategy' ELSE 'amprocnum' END) INTO objid
            USING (pg_get_object_address('operator family', names[:given - 1], '{ }')).objid,
                $3[1]::regtype::oid, $3[2]::regtype::oid, own::integer;
        WHEN kind IN ('table constraint', 'rule', 'trigger', 'policy') THEN
            EXECUTE format('SELECT oid FROM pg_catalog.%s WHERE %s = $1 AND %s = $2', VARIADIC listing) INTO objid
            USING own::name, holder::regclass::oid;
        WHEN kind = 'role' THEN
            objid := whole::regrole;
        WHEN kind = 'schema' THEN
            objid := whole::regnamespace;
        WHEN cardinality(listing) = 2 THEN
            EXECUTE format('SELECT oid FROM pg_catalog.%s WHERE %s = $1', VARIADIC listing) INTO objid USING own;
        WHEN cardinality(listing) > 2 THEN
            -- The names of a class and a family begin with their method.
            names := names[cardinality(listing) - 2:];
            EXECUTE format('SELECT o.oid FROM pg_catalog.%s o, unnest($2) WITH ORDINALITY s (name, place)
                WHERE %s = $1 AND %s = quote_ident(s.name)::regnamespace AND %s ORDER BY place',
                listing[1], listing[2], listing[3], coalesce(listing[4] || ' = $3', 'true')) INTO objid
            USING own::name, coalesce(nullif(names[cardinality(names) - 1:cardinality(names) - 1], '{ }'), current_schemas(true)::text[]),
                CASE cardinality(listing) WHEN 4 THEN (pg_get_object_address('access method', $2[:1], '{ }')).objid END;
        ELSE
            objid := NULL;
        END CASE;
        IF objid IS NULL THEN
            RAISE '% "%" does not exist', kind, array_to_string(names, '.')
                USING ERRCODE = CASE kind WHEN 'database' THEN '3D000' ELSE '42704' END;
        END IF;
    END
