package millrace.junit;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** Resolves parameters of the type {@link Sandbox}. If the constructor or a {@code @BeforeAll} method takes one, the tests of its class share it. */
public final class MillraceExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(MillraceExtension.class);

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Sandbox.class;
    }

    @Override
    public Sandbox resolveParameter(ParameterContext parameter, ExtensionContext context) {
        List<String> flags = flags(context);
        // A store also finds the values of its class. The flags are the key, so a test with others gets its own sandbox.
        return context.getStore(NAMESPACE).getOrComputeIfAbsent(flags, key -> start(flags, context), Sandbox.class);
    }

    private static Sandbox start(List<String> flags, ExtensionContext context) {
        Sandbox sandbox = Sandbox.start(flags.toArray(String[]::new));
        context.getStore(NAMESPACE).put(context.getUniqueId(), (Runnable) sandbox::close);
        return sandbox;
    }

    @Override
    public void afterEach(ExtensionContext context) {
        stop(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        stop(context);
    }

    /** JUnit closes the values of a store only from version 5.13 on. */
    private static void stop(ExtensionContext context) {
        Runnable stop = context.getStore(NAMESPACE).remove(context.getUniqueId(), Runnable.class);
        if (stop != null) {
            stop.run();
        }
    }

    private static List<String> flags(ExtensionContext context) {
        Millrace options = AnnotationSupport.findAnnotation(context.getElement(), Millrace.class).orElse(null);
        if (options == null) {
            return context.getParent().map(MillraceExtension::flags).orElse(List.of());
        }
        List<String> flags = new ArrayList<>(List.of("--nodes=" + options.nodes()));
        if (!options.topics().isEmpty()) {
            flags.add("--topics=" + options.topics());
        }
        if (options.secure()) {
            flags.add("--secure");
        }
        for (String config : options.config()) {
            flags.add("--config=" + config);
        }
        return flags;
    }
}
