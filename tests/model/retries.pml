/*
 * Repeating forwarded commands after a failover (src/engine/src/router, and retries.rs and overtaking.rs in partition/primary).
 *
 * One connection sends COMMANDS commands on one key through its node. Each command is a read or a write. Whether a write has an
 * effect is decided anew each time that it runs, because other clients change the key too. The primary may also refuse a write
 * without keeping the reply, as it does when too many operations wait. A primary fails at any step. Its successor has the committed
 * writes and any prefix of the others, and the messages in flight are lost.
 *
 * A write names the earlier reads and repeated writes that are in flight. The primary may or may not keep the reply to a read. It
 * returns a write if it lacks a named reply, and then returns all later commands.
 * Another connection of the node writes another key at most once.
 *
 * The properties:
 *   runs_once      No write has an effect twice.
 *   keeps_order    No command runs, or runs again, once a later write has had an effect or a later command has been answered.
 *   is_answered    No reply is in doubt, unless a refusal was lost.
 *   is_truthful    The reply to a write says whether the write has had an effect.
 *
 * BROKEN replaces one rule:
 *   1  A write runs although the reply to an earlier read in flight is not kept.
 *   2  The reply to a write without effects is not recorded with the next write.
 *   3  A repeated write runs although a later write has been recorded.
 *   4  The node sends more writes than the primary remembers.
 *   5  The reply to a write is sent before the write is committed.
 *   6  A reply overtakes an earlier one that the primary holds back.
 *   7  The commands that follow a returned write run.
 *   8  The return of a write is not recorded with the next write.
 *   9  The node sends a returned command again before the later commands have come back.
 *  10  A write does not name the repeated writes.
 */

#ifndef BROKEN
#define BROKEN 0
#endif
#ifndef COMMANDS
#define COMMANDS 4
#endif
#ifndef FAILOVERS
#define FAILOVERS 2
#endif

/* The number of writes that a partition remembers. */
#define WINDOW 2

mtype = { NONE, EFFECT, NO_EFFECT, REFUSED, IN_DOUBT, RETURNED };

#define bit_of(n) (1 << (n))
#define below(n) (bit_of(n) - 1)
#define has(set, n) (((set) >> (n)) & 1)

byte writes;                /* The commands that are writes. */
byte in_flight;             /* The commands that the node has sent to the present primary, without an answer. */
byte answered;
byte observed;              /* The commands whose answers reveal the state of the key. */
byte repeated;              /* The commands that were in flight at a failover. */
byte resent;                /* The commands that are sent again under their numbers. */
byte queued;                /* The commands that have not reached the primary yet. */
byte returned;              /* The commands in flight that the node knows to be returned. */
byte named[COMMANDS];       /* The commands that each queued write names. */
mtype reply[COMMANDS];      /* The replies that the primary holds back, or that are on their way. */
byte needs[COMMANDS];       /* The length of the log that must be committed before each of them is sent. */

/* The log. An entry is a write with an effect, and the reads and the writes without effects whose replies it records. */
byte entry[COMMANDS + 1], carried[COMMANDS + 1];
byte length, committed;
byte unrecorded;            /* The commands whose replies the next write records. */
byte recent;                /* The reads whose replies the primary keeps in case a write names them. */
byte unrecorded_returns;
byte first_returned;        /* The first write of the chain that the primary has returned. */

/* The other connection's write: its position in the log plus one, the writes with lower numbers, and the returns that it records. */
#define OTHER 7
byte other_at, before_other, recorded_returns;

byte failovers;
bool has_refused;
bool runs_once = true, keeps_order = true, is_answered = true, is_truthful = true;

hidden byte i, effects, recorded, forgotten, count;

/* Sets the writes that have had an effect, those with a record, and those whose records have left the window. */
inline read_log() {
  effects = 0; recorded = 0; forgotten = 0; count = 0;
  for (i : 0 .. COMMANDS) {
    if
    :: i < length -> effects = (effects | bit_of(entry[i])) & below(OTHER); recorded = recorded | effects | carried[i]
    :: else
    fi
  }
  for (i : 0 .. COMMANDS - 1) {
    count = count + has(recorded & writes, COMMANDS - 1 - i);
    if
    :: count > WINDOW && has(recorded & writes, COMMANDS - 1 - i) -> forgotten = forgotten | below(COMMANDS - i)
    :: else
    fi
  }
}

inline run_command() {
  keeps_order = (effects | observed) < bit_of(n + 1);
  runs_once = !has(effects, n);
  unrecorded = unrecorded | (named[n] & recent);
  unrecorded_returns = unrecorded_returns & ~bit_of(n);
  if
  :: reply[n] = NO_EFFECT; unrecorded = unrecorded | (writes & bit_of(n))
  :: !has(writes, n) -> reply[n] = NO_EFFECT; recent = recent | bit_of(n)
  :: has(writes, n) ->
    entry[length] = n;
    /* The tag acknowledges the writes before the oldest one in flight. */
    count = in_flight & writes;
    carried[length] = unrecorded & below(n) & ~(writes & (BROKEN == 2 -> 255 : (count & (256 - count)) - 1));
    unrecorded = 0;
    length++;
    needs[n] = (BROKEN == 5 -> 0 : length);
    reply[n] = EFFECT
  fi
}

inline execute() {
  read_log();
  needs[n] = length;
  if
  :: has(writes & forgotten, n) -> reply[n] = IN_DOUBT
  :: !has(writes & forgotten, n) && has(recorded, n) -> reply[n] = (has(effects, n) -> EFFECT : NO_EFFECT)
  :: else ->
    if
    :: has(writes & repeated & ~recorded_returns, n) && ((recorded & writes) > bit_of(n) || has(before_other, n)) && BROKEN != 3 ->
      reply[n] = IN_DOUBT
    :: else ->
      if
      :: (first_returned != 0 && BROKEN != 7) || ((named[n] & ~(recent | unrecorded | recorded)) != 0 && BROKEN != 1) ->
        reply[n] = RETURNED;
        first_returned = (first_returned == 0 -> bit_of(n) : first_returned);
        unrecorded_returns = unrecorded_returns | (writes & bit_of(n))
      :: else -> run_command()
      fi
    fi
  fi
}

/* Sets `count` to the number of writes from the oldest unanswered one up to command n. */
inline measure_window() {
  count = 0;
  for (i : 0 .. n) {
    if
    :: has(writes, i) && (count > 0 || !has(answered, i)) -> count++
    :: else
    fi
  }
}

active proctype cluster() {
  byte n;
  select(writes : 0 .. (1 << COMMANDS) - 1);
  do
  :: atomic {
      select(n : 0 .. COMMANDS - 1);
      if
      /* The node sends its commands in order, for the first time or again. */
      :: !has(in_flight | answered, n) && ((in_flight | answered) & below(n)) == below(n) ->
        measure_window();
        if
        :: returned != 0
        :: has(writes, n) && count > WINDOW && BROKEN != 4
        :: else ->
          named[n] = (has(writes, n) -> in_flight & (~writes | (BROKEN == 10 -> 0 : resent)) : 0);
          in_flight = in_flight | bit_of(n);
          queued = queued | bit_of(n)
        fi

      /* The returned commands begin a new chain. They get new numbers, unless other commands wait to be sent again. */
      :: returned != 0 && ((in_flight & ~returned) < first_returned || BROKEN == 9) ->
        if
        :: resent = resent | returned
        :: (resent & ~answered & ~in_flight) == 0 ->
          repeated = repeated & ~returned;
          resent = resent & ~returned;
          before_other = before_other & ~returned;
          recorded_returns = recorded_returns & ~returned;
          unrecorded_returns = unrecorded_returns & ~returned
        fi;
        in_flight = in_flight & ~returned;
        returned = 0;
        first_returned = 0

      :: other_at == 0 && queued == 0 && (resent & ~answered & ~in_flight) == 0 && n == 0 ->
        entry[length] = OTHER;
        carried[length] = (BROKEN == 2 -> 0 : unrecorded);
        recorded_returns = (BROKEN == 8 -> 0 : unrecorded_returns);
        unrecorded = 0;
        unrecorded_returns = 0;
        before_other = in_flight & writes;
        length++;
        other_at = length

      :: has(queued, n) && (queued & below(n)) == 0 ->
        queued = queued & ~bit_of(n);
        if
        :: execute()
        :: has(writes, n) && BROKEN != 2 && BROKEN != 4 && BROKEN != 8 ->
          reply[n] = (has(repeated, n) -> IN_DOUBT : REFUSED);
          has_refused = true
        fi;
        named[n] = 0

      :: committed < length -> committed++

      /* Only an error overtakes the replies to earlier commands. */
      :: reply[n] == RETURNED ->
        returned = returned | bit_of(n);
        reply[n] = NONE;
        needs[n] = 0

      :: reply[n] != NONE && reply[n] != RETURNED && needs[n] <= committed &&
          ((in_flight & below(n)) == 0 || reply[n] == REFUSED || reply[n] == IN_DOUBT || BROKEN == 6) ->
        observed = observed | (reply[n] == EFFECT || reply[n] == NO_EFFECT -> bit_of(n) : 0);
        is_answered = reply[n] != IN_DOUBT || has_refused;
        in_flight = in_flight & ~bit_of(n);
        answered = answered | bit_of(n);
        /* Nothing depends on these facts about an answered command, so the search need not tell them apart. */
        repeated = repeated & ~answered;
        resent = resent & ~answered;
        before_other = before_other & ~answered;
        recorded_returns = recorded_returns & ~answered;
        read_log();
        is_truthful = reply[n] == IN_DOUBT || (reply[n] == EFFECT) == has(effects, n);
        for (i : 0 .. COMMANDS) {
          /* An effect that a failover can undo must not be reported. */
          is_truthful = is_truthful && !(i >= committed && i < length && entry[i] == n && reply[n] == EFFECT)
        }
        reply[n] = NONE;
        needs[n] = 0

      :: failovers < FAILOVERS && committed + n <= length ->
        failovers++;
        length = committed + n;
        for (i : 0 .. COMMANDS - 1) {
          reply[i] = NONE;
          needs[i] = 0;
          named[i] = 0
        }
        for (i : length .. COMMANDS) {
          entry[i] = 0;
          carried[i] = 0
        }
        if
        :: other_at > length -> other_at = 0; before_other = 0; recorded_returns = 0
        :: else
        fi;
        repeated = repeated | in_flight;
        resent = resent | in_flight;
        in_flight = 0;
        queued = 0;
        returned = 0;
        unrecorded = 0;
        unrecorded_returns = 0;
        recent = 0;
        first_returned = 0
      :: skip
      fi;
      n = 0;
      assert(runs_once);
      assert(keeps_order);
      assert(is_answered);
      assert(is_truthful)
    }
  od
}
