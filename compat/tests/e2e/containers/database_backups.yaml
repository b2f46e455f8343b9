# One pod writes to PostgreSQL in one claim and to SQLite in another. Each transaction adds a row, and credits an account.
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  postgres: |
    export PGDATA=/postgres/data
    if [ ! -d $PGDATA ]; then
      initdb --auth=trust --locale=C --data-checksums --wal-segsize=1 --no-sync $PGDATA
      postgres --single postgres <<END
    create extension amcheck
    create table rows (id int primary key, filler text)
    create table accounts (id int primary key, balance int, filler char(200))
    insert into accounts select id, 0, '' from generate_series(0, 9999) id
    END
      sync -f $PGDATA
    fi
    # Few buffers and small segments, so that pages are written and files are renamed all the time.
    exec postgres -c shared_buffers=1MB -c min_wal_size=2MB -c max_wal_size=4MB
  postgres-client: |
    until pg_isready -q; do sleep 0.2; done
    while :; do
      for i in $(seq 100); do
        echo "begin; insert into rows select coalesce(max(id), 0) + 1, repeat(md5(random()::text), 4) from rows;
              update accounts set balance = balance + 1 where id = $RANDOM % 10000; commit; select pg_sleep(0.01);"
      done
      echo "drop table if exists churn; create table churn as select * from accounts limit 500; checkpoint;"
    done | psql -q >/dev/null
  sqlite: |
    sqlite3 /sqlite/db "pragma journal_mode = wal; create table if not exists rows (id integer primary key, filler unique);
      create table if not exists accounts (id integer primary key, balance)"
    {
      echo "pragma mmap_size = 268435456; pragma wal_autocheckpoint = 50; pragma busy_timeout = 60000;"
      while usleep 10000; do
        echo "begin immediate; insert into rows (filler) values (randomblob(100));
              insert into accounts values ($RANDOM, 1) on conflict do update set balance = balance + 1; commit;"
      done
    } | sqlite3 /sqlite/db
  # At any one moment, the first file is as long as the second, or one byte longer.
  pair: |
    rm -f /postgres/first /sqlite/second
    while usleep 1000; do echo >>/postgres/first; echo >>/sqlite/second; done
  committed: |
    psql -Atc 'select count(*) from rows'
    sqlite3 -cmd '.timeout 60000' /sqlite/db 'select count(*) from rows'
  # Recovers the restored databases, checks them, and prints their rows.
  check: |
    cd /restored/litek8s/claims/default
    expect() { [ "$2" = "$3" ] || { echo "$1: $3" >&2; exit 1; }; }
    sums='select (select count(*) - max(id) from rows), (select count(*) from rows) - (select sum(balance) from accounts)'
    rm postgres/data/postmaster.pid
    postgres -D postgres/data -c fsync=off -c shared_buffers=16MB >/tmp/log 2>&1 &
    trap 'kill -QUIT $!; wait' EXIT
    until pg_isready -q; do kill -0 $! || expect recovery '' "$(cat /tmp/log)"; sleep 0.1; done
    expect heaps 0 "$(psql -Atc "select count(*) from pg_class, verify_heapam(oid) where relkind = 'r'")"
    psql -Atc "select bt_index_parent_check(indexrelid, true) from pg_index" >/dev/null
    expect 'PostgreSQL sums' '0|0' "$(psql -Atc "$sums")"
    expect integrity ok "$(sqlite3 sqlite/db 'pragma integrity_check')"
    expect 'SQLite sums' '0|0' "$(sqlite3 sqlite/db "$sums")"
    lead=$(($(wc -c <postgres/first) - $(wc -c <sqlite/second)))
    [ $lead = 1 ] || expect 'the claims are of different moments' 0 $lead
    psql -Atc 'select count(*) from rows'
    sqlite3 sqlite/db 'select count(*) from rows'
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: postgres}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sqlite}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: databases}
spec:
  volumes:
    - {name: scripts, configMap: {name: scripts}}
    - {name: postgres, persistentVolumeClaim: {claimName: postgres}}
    - {name: sqlite, persistentVolumeClaim: {claimName: sqlite}}
  containers:
    - name: main
      image: localhost/postgres:debian
      command: [sh, -c, "cd /scripts; for name in postgres-client sqlite pair; do sh -e $name & done; exec sh -e postgres"]
      volumeMounts:
        - {name: scripts, mountPath: /scripts}
        - {name: postgres, mountPath: /postgres}
        - {name: sqlite, mountPath: /sqlite}
---
apiVersion: v1
kind: Pod
metadata: {name: checker}
spec:
  volumes:
    - {name: scripts, configMap: {name: scripts}}
    - {name: restored, hostPath: {path: /var/log/restored, type: DirectoryOrCreate}}
  containers:
    - name: main
      image: localhost/postgres:debian
      command: [sleep, infinity]
      volumeMounts: [{name: scripts, mountPath: /scripts}, {name: restored, mountPath: /restored}]
---
apiVersion: v1
kind: Secret
metadata: {name: backup, namespace: kube-system}
stringData: {RESTIC_PASSWORD: PASSWORD_OF_THE_TEST, SNAPSHOT_PASSPHRASE: the passphrase of the snapshots}
