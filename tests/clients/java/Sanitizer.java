package org.apache.kafka.common.utils;

/** Debezium 3.6 names its metrics with this class. Kafka 4.4 has moved it. */
public class Sanitizer {
    public static String jmxSanitize(String name) {
        return org.apache.kafka.common.utils.internals.Sanitizer.jmxSanitize(name);
    }
}
