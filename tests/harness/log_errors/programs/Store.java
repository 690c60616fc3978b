package org.example;

import java.util.logging.*;

public class Store {
    static String leader;

    static void apply() { new java.util.ArrayList<Integer>().get(5); }
    static void propose() { leader.length(); }
    static void commit(int index) { assert index < 3 : "commit " + index + " is too high"; }

    public static void main(String[] arguments) {
        try {
            switch (arguments[0]) {
                case "assert" -> commit(17);
                case "null" -> propose();
                case "chained" -> java.util.concurrent.CompletableFuture.runAsync(Store::apply).get();
                case "disk" -> new java.io.FileOutputStream("/dev/full").write(1);
            }
        } catch (Exception error) {
            Logger.getGlobal().log(Level.SEVERE, "request failed", new IllegalStateException(error));
        }
    }
}
