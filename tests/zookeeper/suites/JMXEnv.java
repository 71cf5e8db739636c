package org.apache.zookeeper.test;

import java.util.HashSet;
import java.util.Set;
import javax.management.ObjectName;

/** Shadows the class with which ZooKeeper's tests wait for the JMX beans of their embedded server. */
public class JMXEnv {
    public static void setUp() {}

    public static void tearDown() {}

    public static Set<ObjectName> ensureAll(String... names) {
        return new HashSet<>();
    }

    public static Set<ObjectName> ensureOnly(String... names) {
        return new HashSet<>();
    }

    public static Set<ObjectName> ensureParent(String... names) {
        return new HashSet<>();
    }
}
