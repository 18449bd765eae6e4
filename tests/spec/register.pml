/* One register: changes, reads, copies between owners, the purge of a tombstone, and changes of the owners.
   From peer/replication: registers/{coordinator,acceptor,floors}.py, copying/registersync.py, garbage/purge.py,
   healing/{handoff,merging,transition}.py and replica.py.

   Promise: the register is linearizable, and so a deleted value never returns. See `answer`.

   There are no channels. That an owner handles a message is a step of the sender's process, which may come at any time
   or never. So messages are late, lost and reordered, accepts are repeated, and every process may stop for ever.

   Constants:
     BALLOTS         attempts at a change. They begin in any order, as if clocks were wrong
     COPIES          with copies between owners
     PURGE           with deletions, and one purge
     CHANGES         changes of the owners, back and forth between the sets FIRST and SECOND. Each may be aborted
     SLOW_READS      others act between the answers to a read

   Simplifications:
   - A coordinator makes one attempt; a retry is another coordinator. Outcomes and full disks are in outcomes.pml.
   - Epochs are simply decided; that is epochs.pml. Fences, overrides, gates, tickets and damaged rows are left out.
   - An owner handles a message and commits in one step, which is what ACC-2, EPOCH-3 and COPY-1 achieve.
   - A restart or an eviction only raises promises (BOUND-2, BOUND-3), which looks like lost messages.
   - One read, one copy and one merge are under way at a time. Digests stand for ballots, and never collide.
   - The epoch does not change during a merge, which stores the row, the floors and its progress in one step.
   - Any change that is chosen in the joint epoch settles the register, and no merge waits for its own accept (MERGE-6).
     That allows more runs than the code does. */

#include "rules.h"

mtype:rule = {
  REG_1,          /* Build on the value with the highest ballot in a majority's promises: it may have been chosen. */
  REG_2,          /* Return only a chosen value. If the owners differ, have it accepted again (an identity change). */
  ACC_1,          /* Accept no ballot below a promise: its coordinator may have missed what was chosen since. */
  ACC_3,          /* Promises survive a restart. */
  COPY_2,         /* A copy is a late accept, and obeys promises, unless a hint shows that its value is chosen. */
  COPY_4,         /* A copy is stored only in the epoch in which it was fetched. */
  COPY_PLAIN,     /* No copies in a joint epoch (`Replica.plain`): new owners do not know the old ones' promises. */
  FLOOR_1,        /* After a purge promise, refuse ballots up to it, so that the rows up to it can be compared. */
  FLOOR_2,        /* Purge only if ALL owners hold the same rows. One that missed the tombstone has the old value. */
  FLOOR_2_JOINT,  /* No purge in a joint epoch (`Purge.step`): the old owners may come back by an abort. */
  FLOOR_2_TAG,    /* Ask the owners under the epoch in which they were chosen, or a new owner is left out. */
  FLOOR_3,        /* Without a row, take no copy up to the floor, because that value was deleted. */
  FLOOR_5,        /* A new owner takes over promise and floor, or it would accept what the old ones refuse (MERGE-5). */
  MSG_1,          /* Refuse messages of an older epoch: a merge may already have read this owner's row. */
  JOINT_1_OLD,    /* A joint epoch needs a majority of the old owners, as the new ones may not have merged yet, */
  JOINT_1_NEW,    /* and one of the new owners, as they may have merged already. */
  JOINT_2,        /* The final epoch waits until every new owner has merged, */
  JOINT_2_KEPT,   /* also one that was an owner before: it may have missed the chosen value. */
  MERGE_1,        /* Merge from a majority of the old owners. What they hold under one ballot is chosen. */
  MERGE_2,        /* If they differ, settle the register. Their highest ballot may be blocked by promises. */
  MERGE_3,        /* An owner that stays is among its own sources, or it could keep a value that only it accepted. */
  MERGE_4,        /* A merge does not replace a higher ballot, which may have been chosen in the joint epoch. */
  PROGRESS_1      /* A new owner first deletes its row from an earlier time, whose ballot may exceed the chosen one. */
}

mtype:goal = {
  READ_REPAIR,         /* an identity change completes a value that only a minority held */
  PUT_AFTER_PURGE,     /* a key is written again after its tombstone was purged */
  SETTLED_MERGE,       /* a merge finds the old owners to differ, and ends all the same */
  READ_AFTER_ABORT,    /* a value that was chosen in the joint epoch is read after the abort */
  PURGE_AFTER_CHANGE,  /* a new owner purges a tombstone in the final epoch */
  OWNER_RETURNS        /* a former owner with a leftover row becomes an owner again */
}

#ifndef BALLOTS
#define BALLOTS 2
#endif
#ifndef CHANGES
#define CHANGES 0
#endif

/* The four peers are A to D. These are sets of them. */
#define A   1
#define C   4
#define ABC 7
#define BCD 14
#define EVERYONE 15
#ifndef FIRST
#define FIRST ABC
#endif
#ifndef SECOND
#define SECOND BCD
#endif
#define AT_ANY_PEER(step) if :: step(0) :: step(1) :: step(2) :: step(3) fi

/* --- values

   A value is the set of the attempts that made it, so a value includes each one that it follows. */

#define NONE          0     /* the ballot of a missing row */
#define DELETED       128   /* marks a tombstone */
#define HISTORY(v)    ((v) & ~DELETED)
#define FOLLOWS(v, w) SUBSET(HISTORY(w), HISTORY(v))

byte newest;   /* ghost: the newest value that any client was told */
byte purged;   /* ghost: the history of the purged tombstone, for which a missing row stands */

/* A client gets `result`. When its request began, `before` was the newest value. */
inline answer(result, before) {
  assert(FOLLOWS(result, before));                              /* it is not stale */
  assert(FOLLOWS(result, newest) || FOLLOWS(newest, result));   /* all clients see one history */
  newest = newest | HISTORY(result)
}

/* --- epochs

   Even epochs are final, odd ones joint. A message carries its sender's epoch, the tag, which may be out of date. */

byte epoch;
byte table[2 * CHANGES + 1] = FIRST;   /* the owners in each epoch; in a joint one, the new owners */
byte merged;                           /* the new owners that have merged */
bool is_settled;                       /* a change was chosen in this joint epoch */

#define IS_JOINT(t)   ((t) % 2)
#define OLD_OWNERS(t) table[(t) - IS_JOINT(t)]
#define NEW_OWNERS(t) table[t]
#define IS_QUORUM(set, t) \
  ((MAJORITY(set, OLD_OWNERS(t)) || IS_JOINT(t) && !ON(JOINT_1_OLD)) && \
   (MAJORITY(set, NEW_OWNERS(t)) || IS_JOINT(t) && !ON(JOINT_1_NEW)))

/* --- owners */

typedef Owner {
  byte tag;             /* the epoch that it has stored */
  byte promised;
  byte ballot;          /* its row: the accepted ballot and value */
  byte value;
  byte purge_promise;
  byte floor
}
Owner owner[4];

#define VALUE_AT(o)  (owner[o].ballot == NONE -> purged | DELETED : owner[o].value)
#define ANSWERS(o, t) \
  ((t) <= epoch && HAS(OLD_OWNERS(t) | NEW_OWNERS(t), o) && REQUIRE(MSG_1, owner[o].tag <= (t)))

/* An owner stores a newer epoch before it answers. */
inline catch_up(o, t) {
  if
  :: owner[o].tag < t && !HAS(OLD_OWNERS(t), o) && ON(PROGRESS_1) ->
     REACHED(OWNER_RETURNS, owner[o].ballot != NONE && HAS(FIRST, o));
     owner[o].promised = NONE;
     owner[o].ballot = NONE;
     owner[o].value = 0;
     owner[o].purge_promise = NONE;
     owner[o].floor = NONE
  :: else
  fi;
  owner[o].tag = MAX(owner[o].tag, t)
}

inline store(o, new_ballot, new_value) {
  owner[o].ballot = new_ballot;
  owner[o].value = new_value;
  owner[o].promised = MAX(owner[o].promised, new_ballot)
}

#define PURGE_ALLOWS(o, b) REQUIRE(FLOOR_1, (b) > owner[o].purge_promise)

/* --- a change: `_Change._attempt` */

#define BALLOT    (_pid + 1)
#define NO_ACCEPT 255

byte hinted;   /* the ballots that a majority has accepted, for which the other owners get a hint */

/* `Acceptor.prepare`, and what the coordinator notes of the answer. */
inline prepare_at(o) {
  d_step {
    ANSWERS(o, tag) && !IS_QUORUM(answered, tag) && BALLOT > owner[o].promised && PURGE_ALLOWS(o, BALLOT) ->
    catch_up(o, tag);
    owner[o].promised = BALLOT;
    earlier = (answered -> earlier : newest);   /* the latest moment at which the request can have begun */
    owners_differ = owners_differ || answered && owner[o].ballot != best;
    if
    :: owner[o].ballot >= best || !ON(REG_1) ->
       best = owner[o].ballot;
       value = VALUE_AT(o)
    :: else
    fi;
    ADD(answered, o)
  }
}

/* `Acceptor.accept`. The first majority makes the value chosen, and the client gets its answer. */
inline accept_at(o) {
  d_step {
    value != NO_ACCEPT && ANSWERS(o, tag) && PURGE_ALLOWS(o, BALLOT) &&
    REQUIRE(ACC_1, BALLOT >= owner[o].promised) && BALLOT >= owner[o].ballot ->
    catch_up(o, tag);
    store(o, BALLOT, value);
    if
    :: !IS_QUORUM(answered, tag) && IS_QUORUM(answered | SET(o), tag) ->
       REACHED(READ_REPAIR, !HAS(value, BALLOT) && !FOLLOWS(newest, value));
       REACHED(PUT_AFTER_PURGE, purged && HAS(value, BALLOT) && !(value & DELETED));
       answer(value, earlier);
       ADD(hinted, BALLOT);
       is_settled = is_settled || IS_JOINT(tag) && tag == epoch;
       earlier = 0;
       answered = EVERYONE   /* who accepts later makes no difference */
    :: else ->
       ADD(answered, o)
    fi
  }
}

active [BALLOTS] proctype Coordinator() {
  byte tag, earlier, answered, best, value;
  bool owners_differ;

  tag = epoch;
  do
  :: AT_ANY_PEER(prepare_at)
  :: atomic {
       IS_QUORUM(answered, tag) ->
       if
       :: value = HISTORY(value) | SET(BALLOT)   /* a put */
#ifdef PURGE
       :: value = value | SET(BALLOT) | DELETED
#endif
       :: skip                                   /* an identity change */
       :: REQUIRE(REG_2, !owners_differ) ->      /* a refused condition, which needs no accept */
          answer(value, earlier);
          tag = 0;
          earlier = 0;
          value = NO_ACCEPT
       fi;
       answered = 0;
       best = NONE;
       owners_differ = false;
       break
     }
  od;
  do
  :: AT_ANY_PEER(accept_at)
  od
}

/* --- a read: `_Shared.read_once`. If the ballots differ, it goes on as a Coordinator. */

#ifdef SLOW_READS
inline read_at(o) {
  d_step {
    ANSWERS(o, tag) && !IS_QUORUM(answered, tag) && (!answered || owner[o].ballot == ballot) ->
    catch_up(o, tag);
    ballot = owner[o].ballot;
    value = VALUE_AT(o);
    ADD(answered, o)
  }
}

active proctype Reader() {
  byte tag, earlier, answered, ballot, value;

  do
  :: atomic {
       select(tag : 0 .. epoch);
       earlier = newest
     }
     do
     :: AT_ANY_PEER(read_at)
     :: atomic {
          IS_QUORUM(answered, tag) ->
          answer(value, earlier);
          d_step { tag = 0; earlier = 0; answered = 0; ballot = NONE; value = 0 }
          break
        }
     od
  od
}
#else
/* The same in one step, which needs far fewer states. */
#define AGREES(p, o, t) (ANSWERS(p, t) && owner[p].ballot == owner[o].ballot -> SET(p) : 0)
#define AGREEING(o, t)  (AGREES(0, o, t) | AGREES(1, o, t) | AGREES(2, o, t) | AGREES(3, o, t))

active proctype Reader() {
  byte tag, first, agreeing, value;

  do
  :: d_step {
       for (tag : 0 .. epoch) {
         for (first : 0 .. 3) {
           agreeing = AGREEING(first, tag);
           if
           :: IS_QUORUM(agreeing, tag) ->
              value = VALUE_AT(first);
              REACHED(READ_AFTER_ABORT, tag == 2 && table[tag] == FIRST && is_settled && HISTORY(value));
              answer(value, newest)
           :: else
           fi
         }
       }
       tag = 0; first = 0; agreeing = 0; value = 0
     }
  od
}
#endif

/* --- a copy: `Acceptor.merge` for anti-entropy, and `Acceptor.learn` for a hint. If it is refused, a Coordinator settles. */

#ifdef COPIES
#define IS_PLAIN(t) REQUIRE(COPY_PLAIN, !IS_JOINT(t))

inline fetch_from(o) {
  d_step {
    owner[o].ballot != NONE && ANSWERS(o, tag) && IS_PLAIN(tag) ->
    catch_up(o, tag);
    ballot = owner[o].ballot;
    value = owner[o].value
  }
}

inline end_copy() {
  tag = 0;
  ballot = NONE;
  value = 0
}

#define TAG_AT(o) MAX(owner[o].tag, tag)

inline copy_to(o) {
  d_step {
    ballot > owner[o].ballot && ANSWERS(o, TAG_AT(o)) && IS_PLAIN(TAG_AT(o)) &&
    REQUIRE(COPY_4, owner[o].tag <= tag) &&
    REQUIRE(COPY_2, ballot >= owner[o].promised || HAS(hinted, ballot)) &&
    REQUIRE(FLOOR_3, owner[o].ballot != NONE || ballot > owner[o].floor) ->
    catch_up(o, tag);
    store(o, ballot, value);
    end_copy()
  }
}

active proctype Copier() {
  byte tag, ballot, value;

  do
  :: atomic {
       select(tag : 0 .. epoch);
       if
       :: AT_ANY_PEER(fetch_from)
       :: else -> tag = 0
       fi
     }
     if
     :: AT_ANY_PEER(copy_to)
     :: d_step { end_copy() }
     fi
  od
}
#endif

/* --- a restart that forgets promises, which the code prevents by the durable bound H */

inline restart(o) {
  d_step { !ON(ACC_3) -> owner[o].promised = owner[o].ballot }
}

active proctype Restarts() {
  AT_ANY_PEER(restart)
}

/* --- the purge: `Purge._agree` and `Acceptor.purge`. Other keys of the partition may cause it, too. */

#ifdef PURGE
#define IS_ASKED(o) (ANSWERS(o, tag) && HAS(owners & ~answered, o))

inline promise_floor_at(o) {
  d_step {
    IS_ASKED(o) ->
    catch_up(o, tag);
    owner[o].purge_promise = MAX(owner[o].purge_promise, floor);
    ADD(answered, o)
  }
}

inline compare_at(o) {
  d_step {
    IS_ASKED(o) && (!answered || owner[o].ballot == ballot) ->
    ballot = owner[o].ballot;
    ADD(answered, o)
  }
}

/* Once agreed, a floor may be adopted in any later final epoch, also by an owner that has joined since (PURGE-1). */
#define OWNS_LATER(o) (owner[o].tag > tag && !IS_JOINT(owner[o].tag) && HAS(table[owner[o].tag], o))

inline purge_at(o) {
  d_step {
    owner[o].tag == tag && HAS(owners, o) || OWNS_LATER(o) ->
    owner[o].floor = floor;
    owner[o].purge_promise = floor;
    if
    :: owner[o].ballot != NONE && owner[o].ballot <= floor && (owner[o].value & DELETED) ->
       REACHED(PURGE_AFTER_CHANGE, !HAS(FIRST, o) && HISTORY(owner[o].value));
       purged = purged | HISTORY(owner[o].value);
       owner[o].ballot = NONE;
       owner[o].value = 0
    :: else
    fi
  }
}

active proctype Purge() {
  byte tag, owners, floor, answered, ballot;

  atomic {
    REQUIRE(FLOOR_2_JOINT, !IS_JOINT(epoch)) ->
    tag = epoch;
    owners = table[epoch];
    select(floor : 1 .. BALLOTS)
  }
  do
  :: d_step { !ON(FLOOR_2_TAG) && !answered -> tag = epoch }
  :: AT_ANY_PEER(promise_floor_at)
  :: atomic { answered == owners -> answered = 0; break }
  od;
  do
  :: AT_ANY_PEER(compare_at)
  :: atomic {
       (ON(FLOOR_2) -> answered == owners : MAJORITY(answered, owners)) ->
       answered = 0;
       ballot = NONE;
       break
     }
  od;
  do
  :: AT_ANY_PEER(purge_at)
  od
}
#endif

/* --- a change of the owners: `Transition` and `Merging` */

#if CHANGES
#define MUST_MERGE (NEW_OWNERS(epoch) & ~merged & (ON(JOINT_2_KEPT) -> EVERYONE : ~OLD_OWNERS(epoch)))
#define HAS_ENOUGH_SOURCES(set) (ON(MERGE_1) -> MAJORITY(set, OLD_OWNERS(epoch)) : (set) != 0)

inline begin_merge(o) {
  d_step {
    IS_JOINT(epoch) && HAS(MUST_MERGE, o) ->
    catch_up(o, epoch);
    me = o
  }
}

/* An owner that stays must be among its sources once they are a majority. */
#define INCLUDES_ME(set) (HAS(set, me) || !HAS(OLD_OWNERS(epoch), me) || !HAS_ENOUGH_SOURCES(set))

inline list_at(o) {
  d_step {
    HAS(OLD_OWNERS(epoch) & ~sources, o) && !HAS_ENOUGH_SOURCES(sources) && REQUIRE(MERGE_3, INCLUDES_ME(sources | SET(o))) ->
    catch_up(o, epoch);
    sources_differ = sources_differ || sources && owner[o].ballot != ballot && ON(MERGE_2);
    if
    :: sources_differ ->
       ballot = NONE;
       value = 0
    :: !sources_differ && owner[o].ballot > ballot ->
       ballot = owner[o].ballot;
       value = owner[o].value
    :: else
    fi;
    ADD(sources, o)
  }
}

inline end_merge() {
  me = 0;
  sources = 0;
  sources_differ = false;
  ballot = NONE;
  value = 0
}

inline learn() {
  REACHED(SETTLED_MERGE, sources_differ);
  if
  :: ballot != NONE && REQUIRE(MERGE_4, ballot > owner[me].ballot) -> store(me, ballot, value)   /* whatever it promised */
  :: else
  fi;
  for (source : 0 .. 3) {
    if
    :: HAS(sources, source) && ON(FLOOR_5) ->
       owner[me].purge_promise = MAX(owner[me].purge_promise, owner[source].purge_promise);
       owner[me].floor = MAX(owner[me].floor, owner[source].floor)
    :: else
    fi
  }
  source = 0;
  ADD(merged, me);
  end_merge()
}

inline next_epoch(owners) {
  table[epoch + 1] = owners;
  epoch++;
  merged = 0
}

active proctype Transition() {
  byte me, sources, source, ballot, value;
  bool sources_differ;

  do
  :: d_step {
       !IS_JOINT(epoch) && epoch < 2 * CHANGES ->
       next_epoch((table[epoch] == FIRST -> SECOND : FIRST));
       is_settled = false
     }
  :: AT_ANY_PEER(begin_merge);
     do
     :: AT_ANY_PEER(list_at)
     :: atomic { HAS_ENOUGH_SOURCES(sources) && (is_settled || !sources_differ) -> d_step { learn() }; break }
     :: atomic { HAS_ENOUGH_SOURCES(sources) -> end_merge(); break }   /* it fails, and will be repeated */
     od
  :: d_step { IS_JOINT(epoch) && REQUIRE(JOINT_2, !MUST_MERGE) -> next_epoch(NEW_OWNERS(epoch)) }
  :: d_step { IS_JOINT(epoch) -> next_epoch(OLD_OWNERS(epoch)) }   /* an abort */
  od
}
#endif
