package io.github.txsvc.spring;

import javax.sql.DataSource;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.util.ClassUtils;

/**
 * Gives an application with one primary data source a {@link TxsvcTemplate} and a {@link
 * TxsvcInbox}. Other classes are named in strings, because each of them may be absent.
 */
@AutoConfiguration(
    afterName = {
      "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration", // before Boot 4
      "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration"
    })
@ConditionalOnSingleCandidate(DataSource.class)
public class TxsvcAutoConfiguration {
  /** The names of the templates of the classic starter and of the gRPC starter. */
  private static final String[] TEMPLATES = {"rocketMQTemplate", "rocketMQClientTemplate"};

  /** The types of the starters' converters, which an application can replace. */
  private static final String[] CONVERTERS = {
    "org.apache.rocketmq.spring.support.RocketMQMessageConverter",
    "org.apache.rocketmq.client.support.RocketMQMessageConverter"
  };

  /** Converts messages like the application's RocketMQ template, if it still has one. */
  @Bean
  @ConditionalOnMissingBean
  TxsvcTemplate txsvcTemplate(DataSource dataSource, BeanFactory beans) {
    for (String name : TEMPLATES) {
      Object template = beans.containsBean(name) ? beans.getBean(name) : null;
      MessageConverter converter = converterOf(template);
      if (converter != null) {
        return new TxsvcTemplate(dataSource, converter, (String) property(template, "charset"));
      }
    }

    for (String type : CONVERTERS) {
      MessageConverter converter = converterOf(beanOfType(beans, type));
      if (converter != null) {
        return new TxsvcTemplate(dataSource, converter, "UTF-8");
      }
    }

    return new TxsvcTemplate(dataSource);
  }

  @Bean
  @ConditionalOnMissingBean
  TxsvcInbox txsvcInbox(DataSource dataSource) {
    return new TxsvcInbox(dataSource);
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.transaction.TransactionExecutionListener")
  static class CommitListenerConfiguration {
    /** Spring Boot adds this listener to the transaction manager that it creates. */
    @Bean
    CommitMark.Listener txsvcCommitListener() {
      return new CommitMark.Listener();
    }
  }

  /** Returns null without a bean, and for a mock. */
  private static MessageConverter converterOf(Object bean) {
    return bean == null ? null : (MessageConverter) property(bean, "messageConverter");
  }

  private static Object property(Object bean, String name) {
    return new BeanWrapperImpl(bean).getPropertyValue(name);
  }

  private static Object beanOfType(BeanFactory beans, String type) {
    if (!ClassUtils.isPresent(type, null)) {
      return null;
    }

    return beans.getBeanProvider(ClassUtils.resolveClassName(type, null)).getIfAvailable();
  }
}
