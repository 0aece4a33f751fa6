"""Generates documents with all types of BSON, and changes to them."""

import math
import uuid

from bson import Binary, Code, DatetimeMS, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

NAMES = ["a", "b", "op", "id", "after", "größe", "名前", "with space", 'q"uote', "😀"]
CHARACTERS = 'az09 "\\/\n\t\x00\x01\x7f\xa0\xadéß名ー\u0301\u2028\ufeff😀$.{}'
DOUBLES = [0.0, -0.0, 1.0, 0.001, 1e-4, 9999999.0, 1e7, 1.5e300, 5e-324, math.nan, math.inf, -math.inf]
DECIMALS = ["0", "-0.00", "1.50", "1E+3", "1E-10", "9" * 34, "NaN", "-Infinity"]
TIMES = [0, -1, 100, 1_700_000_000_120, 253_402_300_799_999, 253_402_300_800_000, -(2**63), 2**63 - 1]


def text(random):
    return "".join(random.choices(CHARACTERS, k=random.randrange(8)))


def identifier(random):
    """Returns an `_id` that differs from all others."""
    number = random.getrandbits(60)
    return random.choice(
        [
            ObjectId(random.randbytes(12)),
            number % 2**31,
            Int64(number),
            number % 2**30 + 0.5,
            f"{text(random)}{number}",
            Decimal128(f"{number}.10"),
            DatetimeMS(number % 2**42),
            Binary.from_uuid(uuid.UUID(int=number)),
            {"b": Int64(number), "a": text(random)},
        ]
    )


def value(random, depth=0):
    if depth < 3 and random.random() < 0.3:
        is_array = random.random() < 0.5
        return [value(random, depth + 1) for _ in range(random.randrange(4))] if is_array else fields(random, depth + 1)
    return random.choice(
        [
            identifier(random),
            random.choice([None, True, False, MinKey(), MaxKey()]),
            random.choice([0, -(2**31), 2**31 - 1, Int64(1), Int64(-(2**63)), Int64(2**63 - 1)]),
            random.choice(DOUBLES),
            round(random.uniform(-1e6, 1e6), 3),
            Decimal128(random.choice(DECIMALS)),
            DatetimeMS(random.choice(TIMES)),
            text(random),
            Binary(random.randbytes(random.randrange(6)), random.choice([0, 2, 0x8A])),
            random.choice([Regex("^a\\.é", "im"), Code("f()"), Code("g()", {"x": 1}), Timestamp(2**31 - 1, 7)]),
        ]
    )


def fields(random, depth=0):
    return {name: value(random, depth) for name in random.sample(NAMES, random.randrange(5))}


def change(random, collection, ids, session=None):
    """Makes one change, and keeps `ids` up to date."""
    kind = random.choice(["insert", "insert", "set", "unset", "push", "cut", "replace", "delete"]) if ids else "insert"
    if kind == "insert":
        ids.append(identifier(random))
        collection.insert_one({"_id": ids[-1], "list": [1, 2, 3, "x" * 200], **fields(random)}, session=session)
        return
    which = {"_id": ids.pop(random.randrange(len(ids))) if kind == "delete" else random.choice(ids)}
    updates = {
        "set": {"$set": {random.choice(NAMES): value(random), "n": random.random() // 0.001}},
        "unset": {"$unset": {random.choice(NAMES): 1}},
        "push": {"$push": {"list": value(random)}},
        "cut": [{"$set": {"list": {"$slice": [{"$ifNull": ["$list", []]}, 2]}}}],
    }
    if kind == "delete":
        collection.delete_one(which, session=session)
    elif kind == "replace":
        collection.replace_one(which, fields(random), session=session)
    else:
        collection.update_one(which, updates[kind], session=session)
