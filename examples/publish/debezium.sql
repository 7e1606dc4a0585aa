-- The table outboxevent is that of Debezium's outbox event router. From now on each insert also becomes a message, even if the
-- transaction deletes the row again. Your topics may have other names than the router's.
create table if not exists public.unpublished (at timestamptz not null default now(), source text not null, content json not null, reason text not null);
create function public.publish_outboxevent() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform txsvc.publish(new.aggregatetype::text, coalesce(nullif(new.aggregateid::text, ''), new.id::text), coalesce(new.payload, 'null'),
        id => case when pg_typeof(new.id) = 'uuid'::regtype then new.id::text end, -- a sequence can give the same number again
        tag => substring(new.type::text from '^[A-Za-z0-9_.:-]{1,127}$'),
        properties => jsonb_strip_nulls(jsonb_build_object('id', new.id::text, 'eventType', nullif(new.type::text, ''))));
    return null;
exception when sqlstate 'TX000' then -- any mistake that txsvc.publish finds in a message
    insert into public.unpublished (source, content, reason) values (tg_table_name, to_json(new), sqlerrm);
    raise warning using message = 'a message is kept in the table unpublished: ' || sqlerrm;
    return null;
end $$;
revoke execute on function public.publish_outboxevent from public;
create trigger publish_outboxevent after insert on public.outboxevent for each row execute function public.publish_outboxevent();
