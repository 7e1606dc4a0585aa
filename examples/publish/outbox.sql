-- Your programs go on inserting into the table outbox (id, topic, key, payload). Stop your own relay first, because the rows stay.
begin;
create table if not exists public.unpublished (at timestamptz not null default now(), source text not null, content json not null, reason text not null);
-- Has the ids of new rows until their transaction commits. A deferred trigger on outbox itself would make a later TRUNCATE in that transaction fail.
create table public.outbox_new as select id from public.outbox with no data;
alter table public.outbox_new add primary key (id);

create function public.note_outbox() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into public.outbox_new values (new.id) on conflict do nothing;
    return null;
end $$;

create function public.publish_outbox() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    event public.outbox;
begin
    delete from public.outbox_new where id = new.id;
    for event in select * from public.outbox where id = new.id loop -- the row as it is committed, if it is still there
        begin
            perform txsvc.publish(event.topic::text, coalesce(nullif(event.key::text, ''), event.id::text), coalesce(event.payload, 'null'));
        exception when sqlstate 'TX000' then -- any mistake that txsvc.publish finds in a message
            insert into public.unpublished (source, content, reason) values ('outbox', to_json(event), sqlerrm);
            raise warning using message = 'a message is kept in the table unpublished: ' || sqlerrm;
        end;
    end loop;
    return null;
end $$;

revoke execute on function public.note_outbox, public.publish_outbox from public;
create trigger note_outbox after insert on public.outbox for each row execute function public.note_outbox();
create constraint trigger publish_outbox after insert on public.outbox_new initially deferred for each row execute function public.publish_outbox();
-- Publishes what your relay has left. If it marks sent rows and does not delete them, add your condition, such as: where sent_at is null
insert into public.outbox_new select id from public.outbox order by id;
commit;
