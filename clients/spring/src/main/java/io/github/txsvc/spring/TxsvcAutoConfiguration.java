package io.github.txsvc.spring;

import javax.sql.DataSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.messaging.converter.MessageConverter;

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

  /** Converts messages like the application's RocketMQ template, if it still has one. */
  @Bean
  @ConditionalOnMissingBean
  TxsvcTemplate txsvcTemplate(DataSource dataSource, BeanFactory beans) {
    for (String name : TEMPLATES) {
      Object template = beans.containsBean(name) ? beans.getBean(name) : null;
      MessageConverter converter = Beans.converterOf(template);
      if (converter != null) {
        String charset = (String) Beans.property(template, "charset");
        return new TxsvcTemplate(dataSource, converter, charset);
      }
    }

    return new TxsvcTemplate(dataSource, Beans.listenerConverter(beans), "UTF-8");
  }

  @Bean
  @ConditionalOnMissingBean
  TxsvcInbox txsvcInbox(DataSource dataSource) {
    return new TxsvcInbox(dataSource);
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.transaction.TransactionExecutionListener")
  static class CommitListenerConfiguration {
    /** The listener adds itself to each transaction manager that is a bean. */
    @Bean
    static CommitMark.Listener txsvcCommitListener() {
      return new CommitMark.Listener();
    }
  }
}
