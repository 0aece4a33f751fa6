"""Prints calendar windows as Python's zoneinfo has them: `python3 generate.py >windows.txt`.

A line has a zone, a unit, a timestamp, and the start and the end of its window. The timestamps are at and around
transitions. With `--all`, it prints those of all transitions in all zones, for a comparison that is not committed.
"""

import random
import sys
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

HOUR = 3600
DAY = 24 * HOUR
UNITS = ["day", "week", "month", "year"]
# Years after 2037 are beyond the transitions that the files of zones list.
YEARS = {
    "UTC": [1970, 2000, 2100],
    "Europe/Berlin": [1970, 1980, 2024, 2038, 2100, 2400, 9990],
    "America/New_York": [1970, 1974, 2006, 2007, 2050],
    "America/Sao_Paulo": [2017, 2018, 2019, 2050],  # Days begin at 01:00, or repeat their last hour.
    "America/Asuncion": [2023],  # A month begins at 01:00.
    "America/Havana": [2020, 2024, 2099],  # Midnight comes twice.
    "America/St_Johns": [1988, 2009, 2010, 2060],  # The clocks go back from 00:01 to the day before.
    "America/Santiago": [2024, 2070],  # The rule has the hour 24.
    "America/Nuuk": [2023, 2024, 2080],  # The rule has a negative hour.
    "Asia/Jerusalem": [2024, 2090],  # The rule has the hour 26.
    "Africa/Cairo": [2010, 2024, 2045],
    "Africa/Casablanca": [2012, 2024],
    "Africa/Monrovia": [1971, 1972],  # The offset has seconds.
    "Europe/Dublin": [1971, 2024, 2055],
    "Asia/Kathmandu": [1985, 2024],
    "Australia/Lord_Howe": [2024, 2065],  # The clocks change by half an hour.
    "Pacific/Chatham": [2024, 2075],
    "Pacific/Apia": [2011],  # These three have skipped a day.
    "Pacific/Kiritimati": [1994],
    "Pacific/Kwajalein": [1993],
    "Antarctica/Casey": [2010],
    "Antarctica/Troll": [2024, 2085],
}


def period(zone: ZoneInfo, unit: str, time: int) -> date:
    """Returns the first date of the period that the clocks show."""
    day = datetime.fromtimestamp(time, zone).date()
    monday = day - timedelta(day.weekday())
    return {"day": day, "week": monday, "month": day.replace(day=1), "year": day.replace(month=1, day=1)}[unit]


def start_of(zone: ZoneInfo, day: date) -> int:
    """Searches for the first second at which the clocks show this date or a later one."""
    time = int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp()) - 15 * HOUR
    for step in [900, 30, 1]:
        while datetime.fromtimestamp(time + step, zone).date() < day:
            time += step
    return time + 1


def window(zone: ZoneInfo, unit: str, time: int) -> tuple[int, int]:
    # The clocks may have shown a later period in the hours before, and gone back.
    first = max(period(zone, unit, at) for at in [time, *range(time // 900 * 900, time - 8 * HOUR, -900)])
    days = {"day": 1, "week": 7, "month": 31, "year": 366}[unit]
    following = period(ZoneInfo("UTC"), unit, ((first - date(1970, 1, 1)).days + days) * DAY)
    return max(start_of(zone, first), 0), start_of(zone, following)


def transitions(zone: ZoneInfo, year: int) -> Iterator[int]:
    """Yields the start of a year in UTC, and the times in it at which the offset changes."""
    first = int(datetime(year, 1, 1, tzinfo=UTC).timestamp())
    yield first
    for time in range(first, first + 366 * DAY, 3 * DAY):
        before = datetime.fromtimestamp(time, zone).utcoffset()
        if datetime.fromtimestamp(time + 3 * DAY, zone).utcoffset() != before:
            for step in [HOUR, 60, 1]:
                while datetime.fromtimestamp(time + step, zone).utcoffset() == before:
                    time += step
            yield time + 1


def main() -> None:
    years = {name: [*range(1970, 2040), 2100] for name in sorted(available_timezones())} if sys.argv[1:] else YEARS
    chance = random.Random(1)
    for name, chosen in years.items():
        zone = ZoneInfo(name)
        for time in (time for year in chosen for time in transitions(zone, year)):
            nearby = time * 1000 + chance.randrange(-DAY * 1000, DAY * 1000)
            for unit, timestamp in [("day", time * 1000 - 1), ("day", time * 1000), (chance.choice(UNITS[1:]), nearby)]:
                if timestamp >= 0:
                    start, end = window(zone, unit, timestamp // 1000)
                    print(name, unit, timestamp, start * 1000, end * 1000)


if __name__ == "__main__":
    main()
