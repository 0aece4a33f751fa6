package millrace.junit;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives a new broker to each test that has a parameter of the type {@link Sandbox}. The annotation of a method replaces that of its class.
 */
@Target({ElementType.TYPE, ElementType.METHOD})
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ExtendWith(MillraceExtension.class)
public @interface Millrace {
    /** The number of nodes. */
    int nodes() default 1;

    /** A directory of topic files to apply. */
    String topics() default "";

    /** Whether clients need TLS and a password. */
    boolean secure() default false;

    /** Kafka's broker configs, each as KEY=VALUE. */
    String[] config() default {};
}
