import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import millrace.junit.Millrace;
import millrace.junit.Sandbox;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

/** What the example does not show of the extension. .ci/check-packages runs it. */
@Millrace
class ExtensionTest {
    private final Sandbox shared;

    ExtensionTest(Sandbox shared) {
        this.shared = shared;
    }

    /** Maven would mix that version of Jackson with the one of the application, for example Avro's. */
    @Test
    void theExtensionBringsNoJackson() {
        assertThrows(ClassNotFoundException.class, () -> Class.forName("com.fasterxml.jackson.core.JsonParser"));
    }

    @Test
    void aRefusedFaultSaysWhy() {
        var error = assertThrows(IllegalStateException.class, () -> shared.fail("Produce", "NO_SUCH_ERROR", 1));
        assertTrue(error.getMessage().contains("NO_SUCH_ERROR"), error.getMessage());
        shared.disconnect("Fetch", 2);
        shared.clearFaults();
        shared.advanceClock(Duration.ofDays(365));
    }

    @Test
    @Millrace(nodes = 2)
    void otherOptionsGetAnotherSandbox(Sandbox own) {
        assertNotSame(shared, own);
        assertEquals(2, own.bootstrap().split(",").length);
    }

    @Nested
    class Inner {
        @Test
        void sharesTheSandboxOfTheConstructor(Sandbox millrace) {
            assertSame(shared, millrace);
            millrace.cutConnections();
        }
    }
}
