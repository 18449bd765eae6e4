"""The documents of the drive `papers`, whose files are locked."""

from typing import Final

PLAN: Final = """\
# Lofoten, March

Ten days from **Bodø** to *Å*. The [costs](costs.csv) are shared; the [ferry](https://example.org/ferry) is booked.

## What to pack

- [x] two cameras, four batteries
- [ ] filters: `ND8`, `ND64`
- dry bags
  1. small, for cards
  2. large

> The road to Reine closes in storms.

| day | place | km |
|---|---|--:|
| 1 | Moskenes | 4 |
| 2 | Kvalvika beach | 138 |

```sh
atoll sync ./cards photos/2026/Lofoten/
```

![The sky at Hamnøy](sky.png) ![Forecast](https://example.org/forecast.png)
"""
_COSTS: Final = (
    "Ferry Bodø - Moskenes;Ann;1.204,50;",
    'Cabin in Hamnøy;Ben;12.900,00;"Nine nights; the key is in the box beside the door, and the boat may be used"',
    "Café;Clara;86,00;",
)
COSTS: Final = "Day;What;Paid by;NOK;Note\r\n" + "".join(
    f"2026-03-{1 + at // 3:02};{_COSTS[at % 3]}\r\n" for at in range(60)
)
