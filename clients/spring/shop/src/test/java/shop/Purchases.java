package shop;

import org.apache.ibatis.annotations.Insert;
import org.apache.ibatis.annotations.Mapper;

@Mapper
interface Purchases {
  @Insert("insert into purchase values (#{id})")
  void add(String id);
}
