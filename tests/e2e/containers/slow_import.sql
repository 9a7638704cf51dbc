-- Stands for the import of a large dump.
select pg_sleep(90);
