/*
 * Repeating forwarded commands after a failover (src/engine/src/router, and retries.rs and overtaking.rs in partition/primary).
 *
 * One connection sends COMMANDS commands on one key through its node. Each command is a read or a write. Whether a write has an
 * effect is decided anew each time that it runs, because other clients change the key too. The primary may also refuse a write
 * without keeping the reply, as it does when too many operations wait. A primary fails at any step. Its successor has the committed
 * writes and any prefix of the others, and the messages in flight are lost.
 *
 * The properties:
 *   runs_once      No write has an effect twice.
 *   keeps_order    No command runs, or runs again, once a later write has had an effect or a later command has been answered.
 *   is_answered    No reply is in doubt, unless a refusal was lost.
 *   is_truthful    The reply to a write says whether the write has had an effect.
 *
 * BROKEN replaces one rule:
 *   1  A write is sent while an earlier read is in flight.
 *   2  The reply to a write without effects is not recorded with the next write.
 *   3  A repeated write runs although a later write has been recorded.
 *   4  The node sends more writes than the primary remembers.
 *   5  The reply to a write is sent before the write is committed.
 *   6  A reply overtakes an earlier one that the primary holds back.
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

mtype = { NONE, EFFECT, NO_EFFECT, REFUSED, IN_DOUBT };

#define bit_of(n) (1 << (n))
#define below(n) (bit_of(n) - 1)
#define has(set, n) (((set) >> (n)) & 1)

byte writes;                /* The commands that are writes. */
byte in_flight;             /* The commands that the node has sent to the present primary, without an answer. */
byte answered;
byte observed;              /* The commands whose answers reveal the state of the key. */
byte repeated;              /* The commands that were in flight at a failover. */
byte queued;                /* The commands that have not reached the primary yet. */
mtype reply[COMMANDS];      /* The replies that the primary holds back, or that are on their way. */
byte needs[COMMANDS];       /* The length of the log that must be committed before each of them is sent. */

/* The log. An entry is a write with an effect, and the writes without effects whose replies it records. */
byte entry[COMMANDS], carried[COMMANDS];
byte length, committed;
byte unrecorded;            /* The writes without effects whose replies only the primary has. */

byte failovers;
bool has_refused;
bool runs_once = true, keeps_order = true, is_answered = true, is_truthful = true;

hidden byte i, effects, recorded, forgotten, count;

/* Sets the writes that have had an effect, those with a record, and those whose records have left the window. */
inline read_log() {
  effects = 0; recorded = 0; forgotten = 0; count = 0;
  for (i : 0 .. COMMANDS - 1) {
    if
    :: i < length -> effects = effects | bit_of(entry[i]); recorded = recorded | bit_of(entry[i]) | carried[i]
    :: else
    fi
  }
  for (i : 0 .. COMMANDS - 1) {
    count = count + has(recorded, COMMANDS - 1 - i);
    if
    :: count > WINDOW && has(recorded, COMMANDS - 1 - i) -> forgotten = forgotten | below(COMMANDS - i)
    :: else
    fi
  }
}

inline execute() {
  read_log();
  needs[n] = length;
  if
  :: has(writes, n) && has(forgotten, n) -> reply[n] = IN_DOUBT
  :: has(writes, n) && !has(forgotten, n) && has(recorded, n) -> reply[n] = (has(effects, n) -> EFFECT : NO_EFFECT)
  :: has(writes, n) && !has(forgotten, n) && !has(recorded, n) && has(repeated, n) && recorded > bit_of(n) && BROKEN != 3 ->
    reply[n] = IN_DOUBT
  :: else ->
    keeps_order = (effects | observed) < bit_of(n + 1);
    runs_once = !has(effects, n);
    if
    :: reply[n] = NO_EFFECT; unrecorded = unrecorded | (writes & bit_of(n))
    :: has(writes, n) && BROKEN != 2 && BROKEN != 4 -> reply[n] = REFUSED; has_refused = true
    :: has(writes, n) ->
      entry[length] = n;
      /* The tag acknowledges the writes before the oldest one in flight. */
      count = in_flight & writes;
      carried[length] = (BROKEN == 2 -> 0 : unrecorded & below(n) & ~((count & (256 - count)) - 1));
      unrecorded = 0;
      length++;
      needs[n] = (BROKEN == 5 -> 0 : length);
      reply[n] = EFFECT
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
        :: has(writes, n) && (in_flight & ~writes & below(n)) != 0 && BROKEN != 1
        :: has(writes, n) && count > WINDOW && BROKEN != 4
        :: else -> in_flight = in_flight | bit_of(n); queued = queued | bit_of(n)
        fi

      :: has(queued, n) && (queued & below(n)) == 0 ->
        queued = queued & ~bit_of(n);
        execute()

      :: committed < length -> committed++

      /* Only an error overtakes the replies to earlier commands. */
      :: reply[n] != NONE && needs[n] <= committed &&
          ((in_flight & below(n)) == 0 || reply[n] == REFUSED || reply[n] == IN_DOUBT || BROKEN == 6) ->
        observed = observed | (reply[n] == EFFECT || reply[n] == NO_EFFECT -> bit_of(n) : 0);
        is_answered = reply[n] != IN_DOUBT || has_refused;
        in_flight = in_flight & ~bit_of(n);
        answered = answered | bit_of(n);
        read_log();
        is_truthful = reply[n] == IN_DOUBT || (reply[n] == EFFECT) == has(effects, n);
        for (i : 0 .. COMMANDS - 1) {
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
          if
          :: i >= length -> entry[i] = 0; carried[i] = 0
          :: else
          fi
        }
        repeated = repeated | in_flight;
        in_flight = 0;
        queued = 0;
        unrecorded = 0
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
