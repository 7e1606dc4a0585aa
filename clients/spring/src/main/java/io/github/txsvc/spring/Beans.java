package io.github.txsvc.spring;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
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

  /** Returns the transaction managers by their data sources, the primary one first. */
  static Map<DataSource, PlatformTransactionManager> transactionManagers(BeanFactory beans) {
    ObjectProvider<PlatformTransactionManager> managers =
        beans.getBeanProvider(PlatformTransactionManager.class);

    Map<DataSource, PlatformTransactionManager> found = new LinkedHashMap<>();
    Stream.concat(Stream.of(managers.getIfUnique()), managers.orderedStream())
        .filter(Objects::nonNull)
        .forEach(manager -> found.putIfAbsent(dataSourceOf(manager), manager));
    found.remove(null);

    return found;
  }

  static Object property(Object bean, String path) {
    return new BeanWrapperImpl(bean).getPropertyValue(path);
  }

  /** Returns null for a manager of something else than a data source. */
  private static DataSource dataSourceOf(PlatformTransactionManager manager) {
    BeanWrapper bean = new BeanWrapperImpl(manager);
    return bean.isReadableProperty("dataSource")
        ? (DataSource) bean.getPropertyValue("dataSource")
        : null;
  }

  private static Object beanOfType(BeanFactory beans, String type) {
    if (!ClassUtils.isPresent(type, null)) {
      return null;
    }

    return beans.getBeanProvider(ClassUtils.resolveClassName(type, null)).getIfAvailable();
  }
}
