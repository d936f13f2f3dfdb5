/*
 * The positions of an import, and the planned switch (src/observer/src/follower.rs, src/core/src/table/histories.rs).
 *
 * A source and its standby have two partitions each. Clients append up to WRITES records. Up to FAULTS times, the import is
 * killed or a cluster restarts. In a restart, each partition keeps any prefix of its records, which covers kills, power cuts and
 * restored directories. The standby may also lose the progress that the import has stored. A pause of the source ends at any time.
 *
 * The content of a record is the number of the source's run that has written it. The import never sees that number. It only
 * knows positions, each of which is a sequence number with the id of a branch. A digest is the list of the contents.
 *
 * Taking a cut and pulling its records is one step, and so is the comparison of a partition's keys. The model omits replicas,
 * transactions, the limit on the number of branches, and restores that undo a change of role. The last look at the standby and
 * its opening are one step too, because a power cut between them loses no more than one directly after the opening.
 *
 * The properties:
 *   keeps_records      The import only takes records from a source that has all records of the standby.
 *   has_no_hole        The standby has no record without the records before it.
 *   equals_cut         When the import reports a cut, the standby holds exactly that cut.
 *   stops_for_a_loss   The import only stops if the source has lost a record that an import had received.
 *   claims_no_more     Unless a forced promotion admits a loss, the standby has all records of the cut that it names.
 *   one_is_open        A switch never leaves both clusters open.
 *   has_every_write    When a switch opens the standby, the standby has all records of the source.
 *
 * BROKEN replaces one rule:
 *   1  The source accepts a position by its sequence number alone.
 *   2  The id of a branch is a counter in the table, which a restore takes back.
 *   3  The source refuses all positions from before its last restart.
 *   4  A new import only checks the positions in the stored progress, and not those that the partitions have stored.
 *   5  The standby applies a batch without its predecessor.
 *   6  The import compares no digests after a restart of the standby.
 *   7  A forced promotion trusts the stored progress.
 *   8  The import opens the standby even if the pause has ended before the source could retire.
 *   9  The import retires the source on the strength of a cut from before the pause.
 *  10  The import opens the standby without asking whether it has restarted since the comparison.
 */

#ifndef BROKEN
#define BROKEN 0
#endif
#ifndef WRITES
#define WRITES 3
#endif
#ifndef FAULTS
#define FAULTS 3
#endif

/* A list has three bits for each record, and the first record is lowest. */
#define at(list, n) ((n) == 0 -> 0 : ((list) >> (3 * ((n) - 1))) & 7)
#define prefix(list, n) ((list) & ((1 << (3 * (n))) - 1))
#define length(list) ((list) == 0 -> 0 : ((list) < 8 -> 1 : 2))
#define LENGTH_MAX 2
#define is_prefix(one, other) (prefix(other, length(one)) == (one))
#define both(holds) (holds(0) && holds(1))
#define check(property, condition) property = (condition); assert(property)

/* The contents of some records, and their branches. The length and the last branch are a position. */
typedef Log { byte records; byte branches }
#define assign(to, from) to.records = from.records; to.branches = from.branches
#define shorten(log, n) log.records = prefix(log.records, n); log.branches = prefix(log.branches, n)

mtype = { OPEN, SWITCHING, RETIRED, STANDBY, STARTING, CUTTING, APPLYING, AT_CUT, RETIRING, OPENING, ENDED };

Log source[2];
mtype source_role = OPEN;
byte life = 1, branch = 1;      /* The number of the source's run, and the id of its present branch. */

Log standby[2];
mtype standby_role = STANDBY;
Log stored[2];                  /* The last cut in the stored progress. */
bool in_doubt;                  /* Whether the standby has restarted since an import last found it complete. */

mtype step = STARTING;
Log cut[2];                     /* The furthest records that the import knows of. */
mtype cut_role;                 /* The role of the source at that cut. */
byte sent[2];                   /* The number of records that the import believes the standby to have. */
bool compares[2];               /* Whether the import has to compare the keys of a partition. */
bool has_paused;                /* Whether this import has begun the present pause of the source. */

byte writes, faults;
byte received[2];               /* For the properties: the most records that any import has received. */
bool has_lost;                  /* For the properties: whether the source has lost one of those. */
hidden byte keeps_records, has_no_hole, equals_cut, stops_for_a_loss, claims_no_more, one_is_open, has_every_write;

#define end_of(p) length(cut[p].records)
#define has_position(p) (end_of(p) <= length(source[p].records) && (BROKEN == 1 || end_of(p) == 0 || \
    at(cut[p].branches, end_of(p)) == (BROKEN == 3 -> branch : at(source[p].branches, end_of(p)))))
#define is_applied(p) (!compares[p] && sent[p] == end_of(p))
#define holds_cut(p) (standby[p].records == cut[p].records)
#define holds_stored(p) (standby[p].records == stored[p].records)
#define includes_stored(p) is_prefix(stored[p].records, standby[p].records)
#define includes_source(p) is_prefix(source[p].records, standby[p].records)
#define may_write(p) (source_role == OPEN && writes < WRITES && length(source[p].records) < LENGTH_MAX)

inline write(p) {
  source[p].branches = source[p].branches | (branch << (3 * length(source[p].records)));
  source[p].records = source[p].records | (life << (3 * length(source[p].records)));
  writes++
}

inline keep_a_prefix(log) {
  if
  :: skip
  :: length(log.records) > 1 -> shorten(log, 1)
  :: length(log.records) > 0 -> shorten(log, 0)
  fi
}

inline resume(p) {
  if
  :: BROKEN != 4 && length(standby[p].records) > length(stored[p].records) -> assign(cut[p], standby[p])
  :: else -> assign(cut[p], stored[p])
  fi;
  sent[p] = end_of(p);
  compares[p] = in_doubt && !both(holds_stored)
}

inline pull(p) {
  check(keeps_records, is_prefix(standby[p].records, source[p].records));
  assign(cut[p], source[p]);
  received[p] = end_of(p)
}

inline repair() {
  compares[0] = true;
  compares[1] = true;
  step = CUTTING
}

inline apply(p) {
  if
  :: !compares[p] && length(standby[p].records) < sent[p] && BROKEN != 5 -> repair()
  :: else ->
    check(has_no_hole, compares[p] || length(standby[p].records) >= sent[p]);
    assign(standby[p], cut[p]);
    sent[p] = end_of(p);
    compares[p] = false
  fi
}

active proctype clusters() {
end:
  do
  :: d_step { may_write(0) -> write(0) }
  :: d_step { may_write(1) -> write(1) }
  :: d_step { source_role == SWITCHING -> source_role = OPEN; has_paused = false }

  /* The faults. */
  :: atomic { faults < FAULTS && standby_role == STANDBY ->
      faults++;
      if
      :: step = STARTING; has_paused = false
      :: keep_a_prefix(source[0]);
        keep_a_prefix(source[1]);
        has_lost = has_lost || length(source[0].records) < received[0] || length(source[1].records) < received[1];
        life++;
        branch = (BROKEN == 2 -> 2 : life)
      :: keep_a_prefix(standby[0]);
        keep_a_prefix(standby[1]);
        in_doubt = true;
        if
        :: skip
        :: shorten(stored[0], 0); shorten(stored[1], 0)
        fi
      fi
    }

  /* The import follows. */
  :: d_step { step == STARTING -> resume(0); resume(1); step = CUTTING }
  :: d_step { step == CUTTING ->
      if
      :: both(has_position) -> pull(0); pull(1); cut_role = source_role; step = APPLYING
      :: else -> check(stops_for_a_loss, has_lost); step = ENDED
      fi
    }
  :: d_step { step == APPLYING && !is_applied(0) -> apply(0) }
  :: d_step { step == APPLYING && !is_applied(1) -> apply(1) }
  :: d_step { step == APPLYING && both(is_applied) ->
      assign(stored[0], cut[0]);
      assign(stored[1], cut[1]);
      if
      :: in_doubt && !both(holds_cut) && BROKEN != 6 -> repair()
      :: else -> check(equals_cut, both(holds_cut)); in_doubt = false; step = AT_CUT
      fi
    }
  :: d_step { step == AT_CUT -> step = CUTTING }

  /* The switch. */
  :: d_step { step == AT_CUT && source_role == OPEN ->
      source_role = SWITCHING;
      has_paused = true;
      step = (BROKEN == 9 -> RETIRING : CUTTING)
    }
  :: d_step { step == AT_CUT && cut_role == SWITCHING && both(holds_cut) -> step = RETIRING }
  :: d_step { step == RETIRING ->
      if
      :: has_paused -> source_role = RETIRED; has_paused = false; step = OPENING
      :: else -> step = (BROKEN == 8 -> OPENING : CUTTING)
      fi
    }
  :: d_step { step == AT_CUT && cut_role == RETIRED && both(holds_cut) -> step = OPENING }
  :: d_step { step == OPENING ->
      if
      :: in_doubt && BROKEN != 10 -> step = CUTTING
      :: else ->
        check(one_is_open, source_role == RETIRED);
        check(has_every_write, both(includes_source));
        standby_role = OPEN;
        step = ENDED
      fi
    }

  /* What a forced promotion would say now. */
  :: d_step { !in_doubt || both(holds_stored) || BROKEN == 7 -> check(claims_no_more, both(includes_stored)) }
  od
}
