-- Publishes each change of the table shop_order, whoever makes it. The key is that of the row, so its changes are in one queue.
create table if not exists public.unpublished (at timestamptz not null default now(), source text not null, content json not null, reason text not null);
create function public.publish_change() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    change json := json_build_object('op', tg_op, 'before', to_json(old), 'after', to_json(new));
begin
    perform txsvc.publish('orders', coalesce(nullif(coalesce(new.id, old.id)::text, ''), '-'), change, tag => lower(tg_op));
    return null;
exception when sqlstate 'TX000' then -- any mistake that txsvc.publish finds in a message
    insert into public.unpublished (source, content, reason) values (tg_table_name, change, sqlerrm);
    raise warning using message = 'a message is kept in the table unpublished: ' || sqlerrm;
    return null;
end $$;
revoke execute on function public.publish_change from public;
create trigger publish_change after insert or update or delete on public.shop_order for each row execute function public.publish_change();
