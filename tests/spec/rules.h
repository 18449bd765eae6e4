/* What all models share: a way to switch one rule off, and a way to ask for a state.

     spin -run register.pml                  all rules are on: no error
     spin -DWITHOUT=ACC_1 -run register.pml  one rule is off: a counterexample
     spin -DSHOW=NAME -run register.pml      the "error" is a run that reaches the state NAME

   Each model lists its rules as mtype:rule, and its interesting states as mtype:goal.
   ACC_1 is the rule that the source calls ACC-1. */

#ifndef WITHOUT
#define WITHOUT 0
#endif
#ifndef SHOW
#define SHOW 0
#endif

#define ON(rule)                 (WITHOUT != rule)
#define REQUIRE(rule, condition) (WITHOUT == rule || (condition))
#define REACHED(goal, condition) assert(!(SHOW == goal && (condition)))

/* A set of small numbers is a bit mask. */
#define SET(x)          (1 << (x))
#define HAS(set, x)     (((set) & SET(x)) != 0)
#define SUBSET(a, b)    (((a) & (b)) == (a))
#define ADD(set, x)     set = (set) | SET(x)
#define SIZE(set)       (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3) + HAS(set, 4))
#define MAJORITY(set, of) (2 * SIZE((set) & (of)) > SIZE(of))

#define MAX(a, b) ((a) > (b) -> (a) : (b))
