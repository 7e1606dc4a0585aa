package io.github.txsvc.spring;

import javax.sql.DataSource;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQMessageConverter;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration;
import org.springframework.context.annotation.Bean;

/** Gives an application with one primary data source a {@link TxsvcTemplate}. */
@AutoConfiguration(after = DataSourceAutoConfiguration.class)
@ConditionalOnSingleCandidate(DataSource.class)
public class TxsvcAutoConfiguration {
  /** Converts messages like the application's RocketMQTemplate, if it still has one. */
  @Bean
  @ConditionalOnMissingBean
  TxsvcTemplate txsvcTemplate(
      DataSource dataSource,
      @Qualifier("rocketMQTemplate") ObjectProvider<RocketMQTemplate> templates,
      ObjectProvider<RocketMQMessageConverter> converters) {
    RocketMQTemplate template = templates.getIfAvailable();
    if (template != null) {
      return new TxsvcTemplate(dataSource, template.getMessageConverter(), template.getCharset());
    }

    RocketMQMessageConverter converter = converters.getIfAvailable(RocketMQMessageConverter::new);
    return new TxsvcTemplate(dataSource, converter.getMessageConverter(), "UTF-8");
  }

  /** Spring Boot adds this listener to the transaction manager that it creates. */
  @Bean
  CommitMark.Listener txsvcCommitListener() {
    return new CommitMark.Listener();
  }
}
