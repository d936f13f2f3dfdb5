/*
 * Reads at a follower (src/engine/src/partition/reads.rs).
 *
 * One partition has replicas on up to three nodes. Node F is the reader. The controller makes up to TABLES partition tables,
 * and each node installs them at any time and may skip some. A node that takes no steps stands for a paused or dead one.
 *
 * The property `reads_are_fresh` says that F never may answer a read after a write has been committed without F.
 *
 * A lease has two ends, and the holder's end comes first. The model omits records, and the rules that keep two primaries
 * from committing: a commit simply needs the whole ack set of the primary's table to be in that table's epoch.
 *
 * BROKEN replaces one rule:
 *   1  F needs only the primary's lease.
 *   2  F also uses the lease of a node that has a later table.
 *   3  A primary commits without waiting for former readers.
 *   4  A learner becomes complete without waiting for former readers.
 *   5  Only the primary remembers former readers.
 */

#ifndef BROKEN
#define BROKEN 0
#endif

#define NODES 3
#define F 0
#define TABLES 5

#define has(set, node) (((set) >> (node)) & 1)
#define ack_set(v) (isr[v] | learners[v])
#define is_reader(v) (has(isr[v], F) && primary[v] != F)

/* The tables, by version. */
byte primary[TABLES], isr[TABLES], learners[TABLES], epoch[TABLES];
byte latest;

byte table[NODES];      /* The version that each node has installed. */
byte known[NODES];      /* The version that F knows each node to have. */
bool held[NODES];       /* Whether F holds a lease from the node. */
bool granted[NODES];    /* Whether the node assumes that F holds a lease. */
byte former[NODES];     /* If not 0, the node waits until F shows this version, or until its earlier leases have ended. */
bool complete;          /* Whether the primary has reported the learner of the latest table as complete. */
bool stale;             /* Whether a write has been committed without F. */

#define needs(n) (has(ack_set(table[F]), n) && (BROKEN != 1 || primary[table[F]] == n))
#define leased_by(n) (!needs(n) || (held[n] && (known[n] == table[F] || (BROKEN == 2 && known[n] > table[F]))))
#define reads_are_fresh !(stale && is_reader(table[F]) && leased_by(1) && leased_by(2))
#define in_epoch(n, v) (!has(ack_set(v), n) || epoch[table[n]] == epoch[v])

inline next_table() {
  latest++;
  primary[latest] = primary[latest - 1];
  isr[latest] = isr[latest - 1];
  learners[latest] = learners[latest - 1];
  epoch[latest] = epoch[latest - 1]
}

inline install(v) {
  if
  :: is_reader(table[n]) && (!is_reader(v) || (ack_set(v) & ~ack_set(table[n])) != 0) && granted[n] &&
      (BROKEN != 5 || primary[v] == n) ->
    former[n] = v
  :: else
  fi;
  table[n] = v
}

active proctype cluster() {
  byte n;
  atomic {
    primary[0] = 1;
    if
    :: isr[0] = 3
    :: isr[0] = 7
    fi
  }
  do
  :: atomic {
      select(n : 0 .. NODES - 1);
      if
      /* The controller removes a follower, adds a learner, lists it as in sync, or names another primary. The last stands
         for a handover, and for a failover if the old primary is removed next. */
      :: latest + 1 < TABLES && has(isr[latest], n) && primary[latest] != n ->
        next_table();
        isr[latest] = isr[latest] & ~(1 << n)
      :: latest + 1 < TABLES && n != F && !has(isr[latest], n) && learners[latest] == 0 ->
        next_table();
        learners[latest] = 1 << n
      :: latest + 1 < TABLES && complete && has(learners[latest], n) ->
        next_table();
        isr[latest] = ack_set(latest);
        learners[latest] = 0;
        complete = false
      :: latest + 1 < TABLES && has(isr[latest], n) && primary[latest] != n ->
        next_table();
        primary[latest] = n;
        epoch[latest]++;
        complete = false

      :: table[n] < latest -> install(table[n] + 1)
      :: table[n] + 1 < latest -> install(latest)

      /* The node answers a heartbeat of F, which shows the table of F. */
      :: n != F ->
        held[n] = true;
        granted[n] = true;
        known[n] = table[n];
        if
        :: former[n] != 0 && table[F] >= former[n] -> former[n] = 0
        :: else
        fi
      :: held[n] -> held[n] = false; known[n] = 0
      :: granted[n] && !held[n] -> granted[n] = false; former[n] = 0
      /* The lease that was noted with `former` ends. F may hold a later one, with which it has learned of a later table. */
      :: former[n] != 0 && known[n] >= former[n] -> former[n] = 0

      :: primary[table[n]] == n && epoch[table[n]] == epoch[latest] && learners[latest] != 0 &&
          learners[table[n]] == learners[latest] && (former[n] == 0 || BROKEN == 4) ->
        complete = true
      :: primary[table[n]] == n && !has(ack_set(table[n]), F) && (former[n] == 0 || BROKEN == 3) &&
          in_epoch(1, table[n]) && in_epoch(2, table[n]) ->
        stale = true
      :: skip
      fi;
      n = 0;
      assert(reads_are_fresh)
    }
  od
}
