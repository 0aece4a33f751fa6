-- The tables and queries for Flink. The file of the same name in topics/ describes each query.
-- Flink.java fills in $SOURCE, and writes the rows of a view to the topic of its name.

CREATE TABLE person (
  id BIGINT, name STRING, email STRING, card STRING, city STRING, state STRING, created TIMESTAMP(3), extra STRING,
  WATERMARK FOR created AS created - INTERVAL '4' SECOND
) WITH ('topic' = 'person', $SOURCE);

CREATE TABLE auction (
  id BIGINT, item STRING, description STRING, initial_bid BIGINT, reserve BIGINT, created TIMESTAMP(3),
  expires TIMESTAMP(3), seller BIGINT, category BIGINT, extra STRING,
  WATERMARK FOR created AS created - INTERVAL '4' SECOND
) WITH ('topic' = 'auction', $SOURCE);

CREATE TABLE bid (
  auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, created TIMESTAMP(3), extra STRING,
  WATERMARK FOR created AS created - INTERVAL '4' SECOND
) WITH ('topic' = 'bid', $SOURCE);

CREATE TEMPORARY VIEW q0 AS
SELECT auction, bidder, price, created, extra FROM bid;

CREATE TEMPORARY VIEW q1 AS
SELECT auction, bidder, price * 0.908 AS euros, created, extra FROM bid;

CREATE TEMPORARY VIEW q2 AS
SELECT auction, price FROM bid WHERE auction % 123 = 0;

CREATE TEMPORARY VIEW q3 AS
SELECT p.name, p.city, p.state, a.id
FROM person p JOIN auction a ON a.seller = p.id
WHERE p.state IN ('CA', 'ID', 'OR') AND a.category = 10;

CREATE TEMPORARY VIEW q4 AS
WITH sales AS (
  SELECT a.id, a.category, max(b.price) AS price
  FROM auction a JOIN bid b ON b.auction = a.id AND b.created >= a.created AND b.created <= a.expires
  GROUP BY a.id, a.category)
SELECT category, avg(price) AS mean FROM sales GROUP BY category;

CREATE TEMPORARY VIEW q5 AS
WITH counts AS (
  SELECT auction, window_start, window_end, count(*) AS bids
  FROM TABLE(HOP(TABLE bid, DESCRIPTOR(created), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
  GROUP BY auction, window_start, window_end),
peaks AS (SELECT window_start, window_end, max(bids) AS bids FROM counts GROUP BY window_start, window_end)
SELECT c.auction, c.bids, c.window_start
FROM counts c JOIN peaks p ON c.window_start = p.window_start AND c.window_end = p.window_end AND c.bids = p.bids;

CREATE TEMPORARY VIEW q6 AS
WITH sales AS (
  SELECT a.id, a.seller, a.expires, max(b.price) AS price
  FROM auction a JOIN bid b ON b.auction = a.id AND b.created >= a.created AND b.created <= a.expires
  GROUP BY a.id, a.seller, a.expires),
ranked AS (SELECT *, ROW_NUMBER() OVER (PARTITION BY seller ORDER BY expires DESC, id DESC) AS place FROM sales)
SELECT seller, avg(price) AS mean FROM ranked WHERE place <= 10 GROUP BY seller;

CREATE TEMPORARY VIEW q7 AS
WITH bids AS (SELECT * FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(created), INTERVAL '10' SECOND))),
peaks AS (SELECT window_start, window_end, max(price) AS price FROM bids GROUP BY window_start, window_end)
SELECT b.auction, b.bidder, b.price, b.created, b.extra
FROM bids b JOIN peaks p ON b.window_start = p.window_start AND b.window_end = p.window_end AND b.price = p.price;

CREATE TEMPORARY VIEW q8 AS
WITH newcomers AS (
  SELECT id, name, window_start, window_end FROM TABLE(TUMBLE(TABLE person, DESCRIPTOR(created), INTERVAL '10' SECOND))
  GROUP BY id, name, window_start, window_end),
sellers AS (
  SELECT seller, window_start, window_end FROM TABLE(TUMBLE(TABLE auction, DESCRIPTOR(created), INTERVAL '10' SECOND))
  GROUP BY seller, window_start, window_end)
SELECT n.id, n.name, n.window_start
FROM newcomers n JOIN sellers s ON n.window_start = s.window_start AND n.window_end = s.window_end AND n.id = s.seller;

CREATE TEMPORARY VIEW q9 AS
WITH ranked AS (
  SELECT a.*, b.bidder, b.price, b.created AS bid_created, b.extra AS bid_extra,
    ROW_NUMBER() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.created, b.bidder) AS place
  FROM auction a JOIN bid b ON b.auction = a.id AND b.created >= a.created AND b.created <= a.expires)
SELECT id, item, description, initial_bid, reserve, created, expires, seller, category, extra,
  bidder, price, bid_created, bid_extra
FROM ranked WHERE place = 1;

CREATE TEMPORARY VIEW q10 AS
SELECT auction, bidder, price, created, extra,
  DATE_FORMAT(created, 'yyyy-MM-dd') AS bid_day, DATE_FORMAT(created, 'HH:mm') AS bid_minute
FROM bid;

CREATE TEMPORARY VIEW q11 AS
SELECT bidder, window_start, window_end, count(*) AS bids
FROM TABLE(SESSION(TABLE bid PARTITION BY bidder, DESCRIPTOR(created), INTERVAL '10' SECOND))
GROUP BY bidder, window_start, window_end;

CREATE TEMPORARY VIEW q12 AS
SELECT bidder, window_start, window_end, count(*) AS bids
FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(created), INTERVAL '10' SECOND))
GROUP BY bidder, window_start, window_end;

CREATE TEMPORARY VIEW q13 AS
SELECT b.auction, b.bidder, b.price, b.created, s.label
FROM bid b, LATERAL TABLE(side(b.auction % 10000)) AS s(label);

CREATE TEMPORARY VIEW q14 AS
SELECT auction, bidder, price * 0.908 AS euros, created, extra,
  CASE WHEN extract(HOUR FROM created) BETWEEN 8 AND 18 THEN 'day'
    WHEN extract(HOUR FROM created) IN (7, 19) THEN 'twilight' ELSE 'night' END AS daytime,
  char_length(extra) - char_length(replace(extra, 'c', '')) AS letters
FROM bid WHERE price * 0.908 > 1000000 AND price * 0.908 < 50000000;

CREATE TEMPORARY VIEW q15 AS
SELECT bid_day,
  count(*) AS bids,
  count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  count(DISTINCT bidder) AS bidders,
  count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
  count(DISTINCT bidder) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
  count(DISTINCT auction) AS auctions,
  count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
  count(DISTINCT auction) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
FROM (SELECT *, DATE_FORMAT(created, 'yyyy-MM-dd') AS bid_day FROM bid) b GROUP BY bid_day;

CREATE TEMPORARY VIEW q16 AS
SELECT channel, bid_day, max(DATE_FORMAT(created, 'HH:mm')) AS last_minute,
  count(*) AS bids,
  count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  count(DISTINCT bidder) AS bidders,
  count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
  count(DISTINCT bidder) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
  count(DISTINCT auction) AS auctions,
  count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
  count(DISTINCT auction) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
FROM (SELECT *, DATE_FORMAT(created, 'yyyy-MM-dd') AS bid_day FROM bid) b GROUP BY channel, bid_day;

CREATE TEMPORARY VIEW q17 AS
SELECT auction, bid_day, min(price) AS lowest, max(price) AS highest, avg(price) AS mean, sum(price) AS total,
  count(*) AS bids,
  count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price BETWEEN 10000 AND 999999) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids
FROM (SELECT *, DATE_FORMAT(created, 'yyyy-MM-dd') AS bid_day FROM bid) b GROUP BY auction, bid_day;

CREATE TEMPORARY VIEW q18 AS
WITH ranked AS (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction, bidder ORDER BY created DESC) AS place FROM bid)
SELECT auction, bidder, price, channel, url, created, extra FROM ranked WHERE place = 1;

CREATE TEMPORARY VIEW q19 AS
WITH ranked AS (
  SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC, created, bidder) AS place FROM bid)
SELECT auction, bidder, price, channel, url, created, extra, place FROM ranked WHERE place <= 10;

CREATE TEMPORARY VIEW q20 AS
SELECT b.*, a.item, a.description, a.initial_bid, a.reserve, a.created AS opened, a.expires, a.seller, a.category,
  a.extra AS auction_extra
FROM bid b JOIN auction a ON a.id = b.auction WHERE a.category = 10;

CREATE TEMPORARY VIEW q21 AS
WITH identified AS (
  SELECT auction, bidder, price, channel,
    CASE lower(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
      ELSE REGEXP_EXTRACT(url, '(?:^|&)channel_id=([^&]*)', 1) END AS channel_id
  FROM bid)
SELECT * FROM identified WHERE channel_id IS NOT NULL;

CREATE TEMPORARY VIEW q22 AS
SELECT auction, bidder, price, channel,
  SPLIT_INDEX(url, '/', 3) AS folder1, SPLIT_INDEX(url, '/', 4) AS folder2, SPLIT_INDEX(url, '/', 5) AS folder3
FROM bid;
