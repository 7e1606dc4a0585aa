package io.github.txsvc.spring;

import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.util.ClassUtils;

/**
 * Finds the application's beans that the library works with. Their classes are named in strings,
 * because each of them may be absent.
 */
final class Beans {
  /** The types of the starters' converters, which an application can replace. */
  private static final String[] CONVERTERS = {
    "org.apache.rocketmq.spring.support.RocketMQMessageConverter",
    "org.apache.rocketmq.client.support.RocketMQMessageConverter"
  };

  private Beans() {}

  /** Returns the converter that a RocketMQ starter gives its listeners, or an equivalent. */
  static MessageConverter listenerConverter(BeanFactory beans) {
    for (String type : CONVERTERS) {
      MessageConverter converter = converterOf(beanOfType(beans, type));
      if (converter != null) {
        return converter;
      }
    }

    return Converter.standard();
  }

  /** Returns a bean's converter. Returns null without a bean, and for a mock. */
  static MessageConverter converterOf(Object bean) {
    return bean == null ? null : (MessageConverter) property(bean, "messageConverter");
  }

  /**
   * Returns the transaction manager of a data source, and prefers the primary one. JPA's changes
   * join a transaction only if JPA's own manager has started it.
   */
  static PlatformTransactionManager transactionManager(BeanFactory beans, DataSource dataSource) {
    ObjectProvider<PlatformTransactionManager> managers =
        beans.getBeanProvider(PlatformTransactionManager.class);

    return Stream.concat(Stream.of(managers.getIfUnique()), managers.orderedStream())
        .filter(Objects::nonNull)
        .filter(manager -> manages(manager, dataSource))
        .findFirst()
        .orElseGet(() -> new JdbcTransactionManager(dataSource));
  }

  static Object property(Object bean, String path) {
    return new BeanWrapperImpl(bean).getPropertyValue(path);
  }

  private static boolean manages(PlatformTransactionManager manager, DataSource dataSource) {
    BeanWrapper bean = new BeanWrapperImpl(manager);
    return bean.isReadableProperty("dataSource")
        && bean.getPropertyValue("dataSource") == dataSource;
  }

  private static Object beanOfType(BeanFactory beans, String type) {
    if (!ClassUtils.isPresent(type, null)) {
      return null;
    }

    return beans.getBeanProvider(ClassUtils.resolveClassName(type, null)).getIfAvailable();
  }
}
