# An application with two claims. It writes each row that a client sends to the first claim, then to the second, and
# then sends it back. Each kind has a script that runs it, one that serves a connection, and one that checks the data
# and prints a line with the rows of the second claim, and then one with those of the first.
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  files-run: |
    touch /first/rows /second/rows; sync /first /second
    trap exit TERM
    nc -ll -p 7000 -e sh -e /scripts/files-serve & wait
  files-serve: |
    while read row; do
      for file in /first/rows /second/rows; do echo $row >>$file; sync $file; done
      echo $row
    done
  files-rows: |
    second=$(cat /second/rows); first=$(cat /first/rows)
    echo $second; echo $first
  databases-run: |
    export PGDATA=/first/data
    if [ ! -d $PGDATA ]; then
      initdb --auth=trust --locale=C --data-checksums --wal-segsize=1 --no-sync $PGDATA
      postgres --single postgres <<END
    create extension amcheck
    create table rows (id int primary key, filler text)
    create table accounts (id int primary key, balance int, filler char(200))
    insert into accounts select id, 0, '' from generate_series(0, 9999) id
    END
      sqlite3 /second/db 'pragma journal_mode = wal; create table rows (id integer primary key, filler unique);
        create table accounts (id integer primary key, balance)'
      sync -f $PGDATA
    fi
    # Another process of this container may have the old server's ID.
    rm -f $PGDATA/postmaster.pid
    { until pg_isready -q; do sleep 0.2; done; exec nc -ll -p 7000 -e sh /scripts/databases-serve; } &
    # Few buffers and small segments, so that pages are written and files are renamed all the time.
    postgres -c listen_addresses= -c shared_buffers=1MB -c min_wal_size=2MB -c max_wal_size=4MB &
    # As the first process, PostgreSQL would take the end of any orphan for a crash.
    trap "kill -INT $!; wait $!; exit" INT
    wait $!
  # A pipeline would keep the connection open after a database has gone, so each of them ends the whole group.
  databases-serve: |
    [ $# = 1 ] || exec setsid sh $0 group
    while read row; do
      [ $((row % 50)) != 0 ] || echo "drop table if exists churn; create table churn as select * from accounts limit 500; checkpoint;"
      echo "begin; insert into rows values ($row, repeat(md5(random()::text), 4));
            update accounts set balance = balance + 1 where id = $RANDOM % 10000; commit; select $row;"
    done | { psql -qAt -v ON_ERROR_STOP=1; kill 0; } | while read row; do
      echo "begin immediate; insert into rows values ($row, randomblob(100));
            insert into accounts values ($RANDOM, 1) on conflict do update set balance = balance + 1; commit; select $row;"
    done | {
      sqlite3 -bail -cmd '.timeout 60000' -cmd '.output /dev/null' \
        -cmd 'pragma synchronous = full; pragma mmap_size = 268435456; pragma wal_autocheckpoint = 50' -cmd .output /second/db
      kill 0
    }
  databases-rows: |
    expect() { [ "$2" = "$3" ] || { echo "$1: $3" >&2; exit 1; }; }
    sqlite() { sqlite3 -cmd '.timeout 60000' /second/db "$1"; }
    sums='select (select count(*) from rows) - (select sum(balance) from accounts)'
    expect heaps 0 "$(psql -Atc "select count(*) from pg_class, verify_heapam(oid) where relkind = 'r' and relname != 'churn'")"
    psql -Atc "select bt_index_parent_check(indexrelid, true) from pg_index" >/dev/null
    expect 'PostgreSQL sums' 0 "$(psql -Atc "$sums")"
    expect integrity ok "$(sqlite 'pragma integrity_check')"
    expect 'SQLite sums' 0 "$(sqlite "$sums")"
    second=$(sqlite 'select id from rows'); first=$(psql -Atc 'select id from rows')
    echo $second; echo $first
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: first}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: second}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      hostNetwork: true
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchFields: [{key: metadata.name, operator: In, values: [node-1]}]}}
      volumes:
        - {name: scripts, configMap: {name: scripts}}
        - {name: first, persistentVolumeClaim: {claimName: first}}
        - {name: second, persistentVolumeClaim: {claimName: second}}
      containers:
        - name: main
          image: localhost/IMAGE:debian
          command: [sh, -e, /scripts/KIND-run]
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
            - {name: first, mountPath: /first}
            - {name: second, mountPath: /second}
