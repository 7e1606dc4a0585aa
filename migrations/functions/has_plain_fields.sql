-- Is true only if txsvc.check_message would find no mistake in the optional fields
-- and the parent. It assumes a database in UTF-8, a valid shard key and id, and at most
-- 4,000,000 bytes of body. TestPlainFieldsAreValid compares the two functions.
--
-- Plain labels are short, and printable ASCII without * and |. Plain properties are
-- small strings. Their names have a lower-case letter before the first underscore, which
-- no reserved name has, except traceparent.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.has_plain_fields(
    tag text, keys text[], properties jsonb, selector_arg jsonb, parent text
) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT (selector_arg IS NOT NULL
        OR octet_length(tag) > 127 OR octet_length(array_to_string(keys, '')) > 1000 OR '' = ANY (keys)
        OR octet_length(parent) > 319 OR parent LIKE ANY (E'{%\x01%,%\x02%}')
        OR concat(tag, array_to_string(keys, '', ' ')) ~ '[^!-)+-{}~]' -- a null key becomes a space
        OR jsonb_typeof(properties) <> 'object' OR pg_column_size(properties #> '{}') > 10000
        OR properties @? E'strict $.keyvalue() ? (@.key == "traceparent" || @.value.type() != "string"
            || !(@.key like_regex "^[^_\x01\x02]*[a-z][^\x01\x02]*$" && @.value like_regex "^[^\x01\x02]+$"))'
    ) IS NOT TRUE
$$;

REVOKE ALL ON FUNCTION txsvc.has_plain_fields FROM PUBLIC;
