/** The only words by which the page recognises a message: those of released peers, which have no code. This version
 * writes the same (tests/repo/test_uncoded.py). */

export const UNKNOWN_ARGUMENT = /unknown (query parameter|field)/i;
export const NO_MAJORITY = /^no majority/i;
export const POLICY_LINE = /\bline (\d+)/i;
/** In the warning about a new user, from peers that do not send `earlier_tenant`. */
export const EARLIER_TENANT = /--tenant ([^`]+)`/;
/** Ends the error of a form of which some files are stored. */
export const STORED_BEFORE = /; stored before it: .*/s;
