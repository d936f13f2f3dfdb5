/* The properties. The verifier reports a violation by the name of the variable that is asserted. */

hidden byte serves_every_write, keeps_lost_write, continues_with_all, continues_with_majority;

/*
 * A serving node has every acknowledged write. The exceptions are a split pair with TAKEOVER, and a
 * restored directory that no peer has detected in time. There the write must be set aside, or still be
 * in a directory of another incarnation or history.
 */
inline check_safety() {
#if !MAY_SPLIT
	/* The worst case is that every node that can acknowledge a write does so. */
	EACH(i) { WHEN(HAS(writing, i)) holders = holders & TABLE(i).in_sync END };
#endif
	EACH(i) {
		WHEN(HAS(serving, i) && !WITHIN(TABLE(i).in_sync, holders))
			serves_every_write = MAY_SPLIT && cuts > 0 || restored;
			assert(serves_every_write);
			keeps_lost_write = is_set_aside;
			EACH(j) {
				keeps_lost_write = keeps_lost_write || (HAS(holders, j)
					&& (incarnation[j] != incarnation[i] || HAS(informed_peers & ~admitted, j)))
			};
			assert(keeps_lost_write)
		END
	};
	skip
}

/*
 * Runs in the states in which all links work and the protocol has no step left. If all directories are
 * back, the cluster must accept writes. If a majority of three voters is back at level 4, a leader must
 * have committed its whole log. During a change of voters, this needs a majority of each set.
 */
inline check_progress() {
	continues_with_all = !WITHIN(used, running);
	k = 0;
	EACH(i) {
		continues_with_all = continues_with_all || HAS(writing, i);
		WHEN(NEWER_TABLE(i, k)) k = i END
	};
	assert(continues_with_all);

	continues_with_majority = !(TABLE(k).level4 && size[TABLE(k).voters] == 3 && QUORUM(running, TABLE(k)));
	EACH(i) {
		WHEN(incarnation[i] == incarnation[k] && LOG(i).version >= TABLE(k).version)
			continues_with_majority = (continues_with_majority
				|| !QUORUM(running, LOG(i)) || HAS(leaders, i) && SETTLED(i))
		END
	};
	assert(continues_with_majority)
}
