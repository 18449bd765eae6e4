"""The round trip of the idle line, from samples that may include queues."""

import json

from peer.base.roundtrips import SAMPLES, RoundTrips
from peer.network.membership.addressbook import AddressBook
from peer.replication.selection import Preference

LAN_S, HOME_S = 0.0003, 0.04


def after(*samples_s: float) -> RoundTrips:
    trips = RoundTrips()
    for sample_s in samples_s:
        trips.measured("a", 1, sample_s)
    return trips


def test_queues_do_not_count() -> None:
    assert after(0.02, LAN_S, *[0.02] * (SAMPLES - 1)).of("a") == LAN_S
    assert after(1.0, HOME_S, *[1.0] * 10 * SAMPLES).of("a") == HOME_S


def test_a_move_is_followed_and_a_dead_member_stays_known() -> None:
    assert after(LAN_S, *[HOME_S] * SAMPLES).of("a") == HOME_S
    assert after(HOME_S, LAN_S).of("a") == LAN_S
    trips = after(LAN_S)
    trips.measured("a", 2, HOME_S)
    trips.away("a")
    assert trips.of("a") == HOME_S
    trips.measured("a", 2, 0.1)
    assert trips.of("a") == 0.1


def test_the_address_book_is_stored_only_for_news_and_keeps_the_times_of_members() -> None:
    book, again = AddressBook(), AddressBook()
    for member, sample_s, is_news in (("a", LAN_S, False), ("b", HOME_S, True), ("b", 0.039, False)):
        book.changed.clear()
        book.round_trips.measured(member, 1, sample_s)
        assert book.changed.is_set() == is_news
    again.restore(json.loads(json.dumps(book.kept())))
    again.ring({"b": ("host", 1)})
    assert again.round_trips.known_s == {"b": 0.039}
    again.restore({name: value for name, value in book.kept().items() if name != "round_trips_s"})


def test_reads_ask_the_nearest_first_and_similar_ones_in_the_given_order() -> None:
    preference = Preference(None, "m", lambda member: member != "x", round_trip_s=lambda member: 0.0)
    times_s = {"a": 0.004, "b": LAN_S, "c": 0.04, "d": 0.055, "e": 0.2, "x": 0.01}
    preference.round_trip_s = times_s.__getitem__
    for owners, wanted in (("abm", "mab"), ("ba", "ba"), ("xedcmab", "mabdcex"), ("ecd", "cde")):
        assert "".join(preference.order(owners)) == wanted


def test_polls_wait_longer_only_for_far_members() -> None:
    preference, deadlines_s = Preference(None, "m", bool, round_trip_s=lambda member: 0.0), []
    preference.round_trip_s = {"a": LAN_S, "b": HOME_S}.__getitem__
    for member in "ab":
        preference.patient(lambda *call: deadlines_s.append(call[2]))(member, (), 1.0, print)
    assert deadlines_s == [1.0, 5.0]
